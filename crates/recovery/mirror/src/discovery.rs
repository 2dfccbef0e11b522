//! Keeps up what a mirror knows of its source besides the data: its members, and its last fork.

use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::fork::Fork;
use sim_hooks::reached;

use crate::Result;
use crate::driver::Session;
use crate::error::Error;
use crate::live::Live;
use crate::protocol::{self, Description};
use crate::relay::SourceMembers;
use crate::source::Source;

const INTERVAL: Duration = Duration::from_secs(3);

impl Session {
    /// Never returns. The status shows no failure of it, since a source that is away fails the fetch too.
    pub(crate) async fn discover_regularly(&self, source: &Source) {
        loop {
            let discovered = async {
                let urls = self.adopt_history(source).await?;
                match (source, urls) {
                    (Source::Live(live), Some(urls)) => self.adopt_members(live, urls).await,
                    _ => Ok(()),
                }
            };
            if let Err(error) = discovered.await {
                tracing::debug!("cannot learn the source's members and history now: {}", error.describe());
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Stores the source's last fork as this cluster's. Returns the URLs of a running source.
    pub(crate) async fn adopt_history(&self, source: &Source) -> Result<Option<Vec<String>>> {
        let (fork, urls) = match source {
            Source::Live(live) => {
                let Description { fork, urls } = live.call(protocol::DESCRIBE, &self.role.timeline).await?;
                (fork, Some(urls))
            }
            Source::Archived(archived) => (archived.last_fork()?, None),
        };
        let fork = Fork::from_value(fork.as_bytes()).map_err(Error::UndecodableFork)?;
        // A deposed driver must not replace the fork of a promotion.
        let next =
            |own| if self.mirror.role().generation == self.role.generation { fork.clone() } else { own };
        self.mirror.keyspaces().record_fork(&next).await?;
        Ok(urls)
    }

    /// A URL counts once the source has answered there: a member may advertise one that leads elsewhere from here.
    async fn adopt_members(&self, source: &Live, mut listed: Vec<String>) -> Result<()> {
        let (timeline, known) = (self.role.timeline, self.relay.source_members(&self.role)?);
        listed.retain(|url| may_try(url, &self.role.peer));
        let check = |url: String| {
            let is_known = known.contains(&url);
            let member = source.at(&url);
            async move {
                (is_known || member.call::<Description>(protocol::DESCRIBE, &timeline).await.is_ok())
                    .then_some(url)
            }
        };
        let checks: Vec<_> = listed.into_iter().map(check).collect();
        let urls: Vec<_> = join_all(checks).await.into_iter().flatten().collect();
        source.set_urls([&self.role.peer[..], &urls].concat());
        if urls != known {
            reached!("a mirror learns its source's members");
            tracing::info!(urls = urls.join(","), "the mirror also calls these members of its source");
            self.relay.set_source_members(&SourceMembers { timeline, urls }).await?;
        }
        Ok(())
    }
}

/// The login goes there, so it needs TLS if the operator's URLs have it.
fn may_try(url: &str, named: &[String]) -> bool {
    let has_tls = |url: &str| url.starts_with("https://");
    named.iter().all(|named| named.trim_end_matches('/') != url && (has_tls(url) || !has_tls(named)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learned_url_is_new_and_as_secure_as_the_named_ones() {
        let tried =
            |named: &str| ["http://b", "https://b", "https://a"].map(|url| may_try(url, &[named.to_owned()]));
        assert_eq!(tried("https://a/"), [false, true, false]);
        assert_eq!(tried("http://a"), [true, true, true]);
    }
}
