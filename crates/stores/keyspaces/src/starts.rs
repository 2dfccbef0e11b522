//! Records this member's start in group 0, follows the starts that are recorded there, and concludes the repair of an old disk.
//!
//! Peers learn of a start when its process connects. The record tells those that were down or cut off then, and settles which of two
//! processes is the member if peers have admitted different ones.

use std::collections::BTreeMap;
use std::time::Duration;

use keyspace_catalog::GroupId;
use member_starts::{Announcement, Claim};
use types::{NodeId, Wire};

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;

/// The name of the cluster record.
const RECORD: &str = "starts";

/// The first rounds are quick, so that a start is recorded about when the member begins to serve.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// Several of PBFT's windows. A replica that still abstains then has lost more than entries.
const FILLERS_MAX: u32 = 1024;

/// A member's newest start.
struct RecordedStart {
    member: NodeId,
    start: Announcement,
}

types::wire_fields! { RecordedStart { member, start } }

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let default = keyspaces.default_store();
    let mut pause = PAUSE_MIN;
    let mut settled = None;
    let mut fillers = BTreeMap::new();
    loop {
        // A PBFT cluster has no cluster records.
        if default.trusts_peers()
            && let Err(error) = exchange_with_log(&keyspaces, &mut settled).await
        {
            tracing::debug!("this member's start is not recorded yet: {error}");
        }
        conclude_repairs(&keyspaces, &mut fillers).await;
        tokio::time::sleep(pause).await;
        pause = keyspaces.scaled(keyspaces.0.config.election_timeout).min(pause + pause / 4);
    }
}

/// `settled` is the generation of the record for which nothing is left to do.
async fn exchange_with_log(keyspaces: &Keyspaces, settled: &mut Option<u64>) -> Result<(), KeyspaceError> {
    let default = keyspaces.default_store();
    let record = keyspaces.record(RECORD)?;
    if *settled == Some(record.generation) {
        return Ok(());
    }
    let mut recorded: Vec<RecordedStart> = match record.generation {
        0 => Vec::new(),
        _ => Vec::from_bytes(record.bytes).map_err(unavailable)?,
    };
    let me = default.id();
    let members = default.applied_members().map_err(unavailable)?;
    recorded.retain(|it| members.iter().any(|member| member.id == it.member));
    let peers = default.transport();
    let own = default.transport().starts().own();
    for RecordedStart { member, start } in &recorded {
        if *member != me {
            peers.learn_start(*member, start);
        } else if start.process == own.process {
            peers.starts().note_recorded();
            *settled = Some(record.generation);
        } else if own.is_older_than(start) {
            // No peer that this member has met knew of that start. This ends the process.
            let (starts, claim) =
                (peers.starts().clone(), Claim { history: start.history.clone(), ..Claim::default() });
            return supervisor::spawn_blocking(move || starts.hear(me, claim)).await.map_err(unavailable);
        }
    }
    if *settled != Some(record.generation) && default.is_serving() {
        recorded.retain(|it| it.member != me);
        recorded.push(RecordedStart { member: me, start: own });
        keyspaces.set_record(RECORD, record.generation, recorded.to_bytes()).await?;
    }
    Ok(())
}

/// `fillers` counts the empty commands that this process has committed in each group.
async fn conclude_repairs(keyspaces: &Keyspaces, fillers: &mut BTreeMap<GroupId, u32>) {
    for group in keyspaces.groups().into_iter().filter(|group| group.node.has_old_disk()) {
        let node = group.node.clone();
        let filled = fillers.entry(group.id).or_default();
        // A PBFT replica votes again only beyond every slot on which it may have voted, and an idle group would never get there.
        while !node.trusts_peers()
            && node.is_recovering()
            && node.is_serving()
            && *filled < FILLERS_MAX
            && node.commit_empty(keyspaces.timeout()).await.is_ok()
        {
            *filled += 1;
        }
        if let Ok(Err(error)) = supervisor::spawn_blocking(move || node.conclude_repair_of_disk()).await {
            tracing::warn!("a replica is repaired, but its file member/old-disk cannot be removed: {error}");
        }
    }
}
