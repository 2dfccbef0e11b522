//! Gathers the facts for `can-stop`, and gathers them again while keyspaces are being created or deleted.
//!
//! The members are asked at different moments, so such a keyspace can seem to lack replicas. Only a look that finds no obstacle approves.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api_types::keyspace::{KeyspaceList, PATH};
use client::Client;
use client::api::ApiFailure;
use futures_util::future::BoxFuture;
use keyspaces::DEFAULT;
use report::failure::Failure;
use sim_hooks::{planted, reached};

use super::can_stop::{self, Obstacle};
use super::facts::{Facts, Machine};
use super::keyspaces::keyspace_of;
use super::{commit_tests, members};

/// No further look begins after this long.
const RETRY_TIME: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The keyspaces that would not serve without the member `id`, and what would keep it from coming back.
/// If the members' reports show no obstacle, the remaining members must each commit an empty entry.
///
/// # Errors
/// No endpoint tells who the members are, or where the replicas are.
pub fn obstacles_to_stopping(client: &Client, id: u64) -> BoxFuture<'_, Result<Vec<Obstacle>, Failure>> {
    Box::pin(look_until_settled(move || look(client, id), || ready_keyspaces(client)))
}

/// Looks again until an obstacle is about a keyspace that was ready both before and after the look.
async fn look_until_settled<L, R>(
    mut look: impl FnMut() -> L,
    mut list_ready: impl FnMut() -> R,
) -> Result<Vec<Obstacle>, Failure>
where
    L: Future<Output = Result<Vec<Obstacle>, Failure>>,
    R: Future<Output = Result<BTreeSet<String>, ApiFailure>>,
{
    let deadline = Instant::now() + RETRY_TIME;
    let mut ready_before = BTreeSet::new();
    loop {
        let obstacles = look().await?;
        if obstacles.is_empty()
            || obstacles.iter().any(|it| it.keyspace == DEFAULT)
            || Instant::now() >= deadline
        {
            return Ok(obstacles);
        }
        // Without the list, the refusal stands.
        let Ok(ready) = list_ready().await else { return Ok(obstacles) };
        let is_settled = |keyspace: &str| ready_before.contains(keyspace) && ready.contains(keyspace);
        if obstacles.iter().any(|obstacle| is_settled(keyspace_of(&obstacle.keyspace))) {
            return Ok(obstacles);
        }
        reached!("can-stop meets a keyspace that comes or goes", if obstacles.iter().any(|it| !ready.contains(keyspace_of(&it.keyspace))));
        ready_before = ready;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn look(client: &Client, id: u64) -> Result<Vec<Obstacle>, Failure> {
    let members = members::examine(client).await?;
    let mut facts = Facts {
        // A shard whose replicas have all failed shows only here.
        placement: members::placement(client, &members).await?,
        members: Ok(members),
        heartbeat_interval: Duration::ZERO,
        election_timeout: Duration::ZERO,
        machine: Machine::default(),
        has_quorum: false,
        unreached_are_up: false,
        upgrade: None,
        own_certificate: None,
    };
    planted!(CanStopTrustsReports => return Ok(can_stop::obstacles(&facts, id)));
    if can_stop::obstacles(&facts, id).is_empty() {
        commit_tests::run(client, &mut facts, id).await;
    }
    Ok(can_stop::obstacles(&facts, id))
}

async fn ready_keyspaces(client: &Client) -> Result<BTreeSet<String>, ApiFailure> {
    let list: KeyspaceList = client.with_timeout(members::QUORUM_TIMEOUT).api_get(PATH).await?;
    Ok(list.keyspaces.into_iter().filter(|it| it.state == "ready").map(|it| it.name).collect())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_keyspace_that_comes_or_goes_is_looked_at_again() {
        assert_eq!(verdict(&["new/1", "new", ""], &["", "new"]).await, "", "it is being created");
        assert_eq!(verdict(&["old", "old", ""], &["old", ""]).await, "", "it is being deleted");
    }

    #[tokio::test]
    async fn a_lasting_obstacle_is_reported() {
        assert_eq!(verdict(&["cart/1", "cart/1 new"], &["cart", "cart"]).await, "cart/1 new");
        assert_eq!(verdict(&["default new"], &[]).await, "default new");
        assert_eq!(verdict(&["new"], &[]).await, "new", "the keyspaces cannot be listed");
    }

    /// Takes the obstacles of each look, and the keyspaces that are ready after it. A further listing fails.
    async fn verdict(looks: &[&str], lists: &[&str]) -> String {
        let mut looks = looks.iter();
        let mut lists = lists.iter();
        let obstacle = |name: &str| Obstacle { keyspace: name.to_owned(), reason: String::new() };
        let look = || ready(Ok(looks.next().unwrap().split_whitespace().map(obstacle).collect()));
        let list = || {
            let names = lists.next().ok_or(ApiFailure::Lost("no answer".to_owned()));
            ready(names.map(|names| names.split_whitespace().map(str::to_owned).collect()))
        };
        let obstacles = look_until_settled(look, list).await.unwrap();
        assert_eq!(looks.next(), None);
        Vec::from_iter(obstacles.into_iter().map(|it| it.keyspace)).join(" ")
    }
}
