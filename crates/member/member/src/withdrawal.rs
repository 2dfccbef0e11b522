//! Decides whether this member [withdraws](budget::withdrawal): it has run out of something, and the others have room for its clients.
//!
//! Invariants:
//!   MinorityWithdraws  A member withdraws only while a quorum of others says that it has room. A member that is exhausted never says
//!                      so, and a silent one says nothing. So if half of the members or more are short, all stay ready.
//!
//! Only an exhausted member asks, so a healthy cluster sends nothing. Its replicas go on voting.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use budget::withdrawal;
use futures_util::future::{join_all, ready};
use keyspaces::Keyspaces;
use rpc::{Codec, Method};
use serving::supervise;
use sim_hooks::{planted, reached};
use types::NodeId;

use crate::Context;

const INTERVAL: Duration = Duration::from_millis(500);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// A shorter peak is no reason to move clients. After the same time, the others go on without a full disk.
const EXHAUSTED_TIME: Duration = Duration::from_secs(5);

/// One lost answer, or a new group that the others have yet to start, does not bring the clients back.
const COVERED_FOR: Duration = Duration::from_secs(3);

/// Whether the callee could take over the caller's clients.
const HAS_ROOM: Method<(), bool> = Method::new("member.room", Codec::EMPTY, Codec::JSON);

/// Under BFT nothing is exchanged: lies could take all correct members out of service.
pub(crate) fn start(context: &Context) {
    if context.keyspaces.default_store().trusts_peers() {
        context.host.serve_peers(&HAS_ROOM, |()| ready(Ok(withdrawal::has_room())));
        context.host.spawn(supervise("withdrawal", context.clone(), run));
    }
}

async fn run(context: Context) {
    let mut exhausted_since: Option<Instant> = None;
    let mut covered_at: Option<Instant> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let exhausted = withdrawal::exhausted();
        exhausted_since = exhausted.as_ref().map(|_| exhausted_since.unwrap_or_else(Instant::now));
        let is_lasting = exhausted_since.is_some_and(|since| since.elapsed() >= EXHAUSTED_TIME);
        planted!(ExhaustedMemberStaysReady => let is_lasting = false);
        if is_lasting && others_can_take_over(&context).await {
            covered_at = Some(Instant::now());
        }
        let is_covered = covered_at.is_some_and(|at| at.elapsed() < COVERED_FOR);
        let cause = exhausted.filter(|_| is_lasting && is_covered);
        match (withdrawal::cause(), &cause) {
            (None, Some(cause)) => {
                reached!("a member withdraws");
                tracing::warn!("the member is not ready, so that its clients go to the others: {cause}");
            }
            (Some(_), None) => tracing::info!("the member takes clients again"),
            _ => {}
        }
        let is_withdrawn = cause.is_some();
        withdrawal::set(cause);
        if is_withdrawn {
            // Sentinel and Redis Cluster send clients to leaders. Its logs are current, so it can win an election at any time.
            let groups = context.keyspaces.groups();
            join_all(groups.iter().map(|group| group.node.hand_over(context.config.election_timeout))).await;
        }
    }
}

async fn others_can_take_over(Context { host, keyspaces, .. }: &Context) -> bool {
    planted!(AllMembersWithdraw => return true);
    let answers = host.ask_peers(&HAS_ROOM, &(), ASK_TIMEOUT).await;
    let with_room = answers.iter().filter(|it| matches!(it.answer, Ok(true))).map(|it| NodeId(it.id));
    serve_every_group(keyspaces, &with_room.collect())
}

/// Whether these `others` have a quorum of `default` (`MinorityWithdraws`), and a replica of each further group that works.
fn serve_every_group(keyspaces: &Keyspaces, others: &BTreeSet<NodeId>) -> bool {
    let serving = |node: &node::Handle| {
        let (voters, _) = node.voters();
        voters.into_iter().filter(|voter| others.contains(voter) && node.is_in_sync(*voter)).count()
    };
    let (_, quorum) = keyspaces.default_store().voters();
    // The clients of a group without a leader lose nothing by leaving.
    serving(keyspaces.default_store()) >= quorum
        && keyspaces.groups().iter().all(|group| serving(&group.node) > 0 || group.node.leader().is_none())
}
