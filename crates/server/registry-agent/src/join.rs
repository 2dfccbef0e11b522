//! Joins the gossip group, and waits until it names a member of the store.

use std::time::Duration;

use gossip::Gossip;
use tokio::time::Instant;

use registry_gossip::Metadata;
use report::failure::Failure;

/// How often the names in `--join` are looked up again: while no member is live, and otherwise.
const LOOK_UP_ALONE_EVERY: Duration = Duration::from_secs(2);
const LOOK_UP_EVERY: Duration = Duration::from_secs(30);
const CHECK_EVERY: Duration = Duration::from_millis(100);
const WARN_EVERY: Duration = Duration::from_secs(5);
/// Long enough for the group to declare an earlier run of this agent, at another address, dead.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(60);

/// Keeps the seeds up to date with DNS.
pub async fn follow_seeds(gossip: Gossip, seeds: Vec<String>) {
    loop {
        registry_gossip::set_seeds(&gossip, &seeds).await;
        let looked_up = Instant::now();
        loop {
            tokio::time::sleep(LOOK_UP_ALONE_EVERY).await;
            if looked_up.elapsed() >= LOOK_UP_EVERY || live_member_urls(&gossip).is_empty() {
                break;
            }
        }
    }
}

/// Waits until the group has accepted this agent and has a live member. Returns whether the members offer TLS.
///
/// # Errors
/// Another live agent keeps the same name.
pub async fn wait(gossip: &Gossip) -> Result<bool, Failure> {
    let mut warned = Instant::now();
    let mut conflict_since = None;
    loop {
        let urls = live_member_urls(gossip);
        let problem = match gossip.name_conflict() {
            Some(address) => {
                let problem = format!("the agent at {address} is already called {:?}", gossip.me().name);
                if conflict_since.get_or_insert_with(Instant::now).elapsed() >= CONFLICT_TIMEOUT {
                    return Err(Failure::new(problem).next("--name with a name of its own"));
                }
                problem
            }
            None if !urls.is_empty() => return Ok(urls.iter().any(|url| url.starts_with("https"))),
            None if gossip.others().is_empty() => {
                "no answer from --join; check the address, the firewall, and the gossip key".to_owned()
            }
            None => {
                "the gossip group has no live member of the store with an http or https client URL".to_owned()
            }
        };
        if warned.elapsed() >= WARN_EVERY {
            warned = Instant::now();
            tracing::warn!("waiting to join: {problem}");
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

fn live_member_urls(gossip: &Gossip) -> Vec<String> {
    let others = gossip.others();
    let live = others.iter().filter(|member| member.state.is_live());
    live.flat_map(Metadata::client_urls).collect()
}
