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
use super::facts::Facts;
use super::keyspaces::keyspace_of;
use super::{commit_tests, members, peer_tests, starts};

/// No further look begins after this long.
const RETRY_TIME: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// What must hold for a member to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopScope {
    /// Every keyspace keeps its quorum.
    Quorum,
    /// The member could also start again, and reach its peers.
    QuorumAndReturn,
}

/// Whether a member can stop.
#[derive(Clone, Debug, Default)]
pub struct StopVerdict {
    /// Empty if it can.
    pub obstacles: Vec<Obstacle>,
    /// What could not be tried, and what only hints at a risk.
    pub warnings: Vec<String>,
}

/// Finds the keyspaces that would not serve without the member `id`, and what would keep it from coming back.
/// If the members' reports show no obstacle, the remaining members must each commit an empty entry, and all must dial each other.
///
/// # Errors
/// No endpoint tells who the members are or where the replicas are, or the endpoints belong to several clusters.
pub fn judge_stop(client: &Client, id: u64, scope: StopScope) -> BoxFuture<'_, Result<StopVerdict, Failure>> {
    Box::pin(look_until_settled(move || look(client, id, scope), || ready_keyspaces(client)))
}

/// Looks again until an obstacle is about a keyspace that was ready both before and after the look.
async fn look_until_settled<L, R>(
    mut look: impl FnMut() -> L,
    mut list_ready: impl FnMut() -> R,
) -> Result<StopVerdict, Failure>
where
    L: Future<Output = Result<StopVerdict, Failure>>,
    R: Future<Output = Result<BTreeSet<String>, ApiFailure>>,
{
    let deadline = Instant::now() + RETRY_TIME;
    let mut ready_before = BTreeSet::new();
    loop {
        let verdict = look().await?;
        let obstacles = &verdict.obstacles;
        if obstacles.is_empty()
            || obstacles.iter().any(|it| it.keyspace == DEFAULT)
            || Instant::now() >= deadline
        {
            return Ok(verdict);
        }
        // Without the list, the refusal stands.
        let Ok(ready) = list_ready().await else { return Ok(verdict) };
        let is_settled = |keyspace: &str| ready_before.contains(keyspace) && ready.contains(keyspace);
        if obstacles.iter().any(|obstacle| is_settled(keyspace_of(&obstacle.keyspace))) {
            return Ok(verdict);
        }
        reached!("can-stop meets a keyspace that comes or goes", if obstacles.iter().any(|it| !ready.contains(keyspace_of(&it.keyspace))));
        ready_before = ready;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn look(client: &Client, id: u64, scope: StopScope) -> Result<StopVerdict, Failure> {
    let mut facts = members::look(client).await?;
    planted!(CanStopTrustsReports => return Ok(judge(&facts, id, scope)));
    if judge(&facts, id, scope).obstacles.is_empty() {
        if scope == StopScope::QuorumAndReturn {
            facts.peer_tests = peer_tests::run(client, &facts.members).await;
        }
        // These come last, so that the proof of the quorum is as fresh as can be.
        commit_tests::run(client, &mut facts, id).await;
    }
    Ok(judge(&facts, id, scope))
}

fn judge(facts: &Facts, id: u64, scope: StopScope) -> StopVerdict {
    let mut obstacles = can_stop::obstacles(facts, id);
    if scope == StopScope::QuorumAndReturn {
        obstacles.extend(can_stop::against_return(facts, id));
    }
    // Earlier crashes do not prove another, so they refuse nothing.
    let crashes = starts::findings(facts).into_iter().filter(|it| it.severity.is_some()).map(|it| it.what);
    StopVerdict { obstacles, warnings: crashes.chain(peer_tests::untested(facts)).collect() }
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
        let look = || {
            let obstacles = looks.next().unwrap().split_whitespace().map(obstacle).collect();
            ready(Ok(StopVerdict { obstacles, ..StopVerdict::default() }))
        };
        let list = || {
            let names = lists.next().ok_or(ApiFailure::Lost("no answer".to_owned()));
            ready(names.map(|names| names.split_whitespace().map(str::to_owned).collect()))
        };
        let obstacles = look_until_settled(look, list).await.unwrap().obstacles;
        assert_eq!(looks.next(), None);
        Vec::from_iter(obstacles.into_iter().map(|it| it.keyspace)).join(" ")
    }
}
