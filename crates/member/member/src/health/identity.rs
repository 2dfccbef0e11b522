//! Reports a process that passes for a member, and is none: a clone of a running member, an old copy, or the disk of an earlier cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use keyspaces::Keyspaces;
use rpc::{Codec, Method};
use serving::health::Condition;
use types::NodeId;
use types::sync::lock;

use crate::Context;

/// A member that cannot serve asks whether its disk is of another cluster.
const IS_FOREIGN: Method<KnownDisks, bool> = Method::new("health.is-foreign", Codec::WIRE, Codec::WIRE);

const INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Such a member answers no client, so the others report it, for this long after it last asked.
const REPORTED_FOR: Duration = Duration::from_secs(5);

const FOREIGN: &str = "is from another cluster with the same names and token";
const REPLACE_FOREIGN: &str =
    "start it on the right data directory; or move this one away, and use `althing members remove`, then add";

/// The ids of all members' disks, as `member` has stored them.
struct KnownDisks {
    member: NodeId,
    disks: Vec<u64>,
}

types::wire_fields! { KnownDisks { member, disks } }

/// When each member with a foreign disk last asked.
type Foreigners = Arc<Mutex<BTreeMap<NodeId, Instant>>>;

pub fn start(context: &Context) {
    let (keyspaces, foreigners) = (context.keyspaces.clone(), Foreigners::default());
    context.host.spawn(serving::supervise("identity of members", (context.clone(), foreigners.clone()), run));
    if !keyspaces.default_store().trusts_peers() {
        return;
    }
    context.host.serve_peers(&IS_FOREIGN, move |theirs: KnownDisks| {
        // Ids come from names, URLs and the token, so a rebuilt cluster has those of the earlier one. It has none of its disks.
        let own = disks(&keyspaces);
        let is_foreign =
            serves(&keyspaces) && !own.is_empty() && own.iter().all(|disk| !theirs.disks.contains(disk));
        lock(&foreigners).extend(is_foreign.then(|| (theirs.member, Instant::now())));
        std::future::ready(Ok(is_foreign))
    });
}

async fn run((context, foreigners): (Context, Foreigners)) {
    let mut logged = None::<Instant>;
    loop {
        tokio::time::sleep(INTERVAL).await;
        if has_foreign_disk(&context).await && logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            tracing::error!("the data directory of this member {FOREIGN}: {REPLACE_FOREIGN}");
            logged = Some(Instant::now());
        }
        let mut conditions = duplicates(&context);
        conditions.extend(super::old_disk::conditions(&context));
        lock(&foreigners).retain(|_, asked| asked.elapsed() < REPORTED_FOR);
        conditions.extend(lock(&foreigners).keys().map(|member| {
            let cause = format!("the data directory of member {} {FOREIGN}", name_of(&context, *member));
            Condition::warning("foreign_disk", cause, REPLACE_FOREIGN)
        }));
        context.health.state().of_identity = conditions;
    }
}

fn duplicates(context: &Context) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for duplicate in context.keyspaces.default_store().metrics().duplicates() {
        let name = name_of(context, duplicate.member);
        let copy = duplicate.copy;
        let (cause, advice) = match duplicate.original {
            Some(original) => (
                format!(
                    "member {name} runs twice: at {original}, and in a second process that connects from {copy} and is refused"
                ),
                "stop the second process, and delete its copy of the data directory; if it is the only one left, restart it instead",
            ),
            None => (
                format!(
                    "a process of member {name} at {copy} is part of a copy of this cluster, and is refused"
                ),
                "stop the copies, or keep them away from the peer ports; if that process is the member itself, use `althing members replace`",
            ),
        };
        conditions.push(Condition::warning("member_duplicated", cause, advice));
    }
    conditions
}

async fn has_foreign_disk(context: &Context) -> bool {
    let member = NodeId(context.host.member_id());
    // A new member that replays the log knows only the disks of long ago.
    if serves(&context.keyspaces)
        || !context.keyspaces.default_store().trusts_peers()
        || context.keyspaces.default_store().replication().membership.disk(member).is_none()
    {
        return false;
    }
    let own = KnownDisks { member, disks: disks(&context.keyspaces) };
    let others = context.host.members().into_iter().filter(|other| other.id != member);
    let calls: Vec<_> =
        others.map(|other| context.host.rpc().call(other.id, &IS_FOREIGN, &own, INTERVAL)).collect();
    join_all(calls).await.iter().any(|answer| matches!(answer, Ok(true)))
}

fn name_of(context: &Context, id: NodeId) -> String {
    let member = context.host.members().into_iter().find(|member| member.id == id);
    member.map_or_else(|| id.to_string(), |member| member.name)
}

fn serves(keyspaces: &Keyspaces) -> bool {
    keyspaces.default_store().waiting().is_none() && keyspaces.default_store().leader().is_some()
}

fn disks(keyspaces: &Keyspaces) -> Vec<u64> {
    let membership = keyspaces.default_store().replication().membership;
    membership.members.keys().filter_map(|id| membership.disk(*id)).collect()
}
