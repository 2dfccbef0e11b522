//! Reports a process that passes for a member, and is none: a clone of a running member, or the disk of an earlier cluster.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use keyspaces::Keyspaces;
use rpc::{Codec, Method};
use serving::health::Condition;

use crate::Context;

/// The ids of the members' disks, from a member that serves. Release 0.6.0 declines it.
const DISKS: Method<(), Vec<u64>> = Method::new("health.disks", Codec::EMPTY, Codec::WIRE);

const INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub fn start(context: &Context) {
    let keyspaces = context.keyspaces.clone();
    if keyspaces.default_store().trusts_peers() {
        let answer =
            move |()| std::future::ready(Ok(if serves(&keyspaces) { disks(&keyspaces) } else { Vec::new() }));
        context.host.serve_peers(&DISKS, answer);
        context.host.spawn(serving::supervise("identity of members", context.clone(), run));
    }
}

async fn run(context: Context) {
    let mut logged = None::<Instant>;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let foreign = foreign_disk(&context).await;
        if let Some(condition) =
            foreign.as_ref().filter(|_| logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL))
        {
            tracing::error!("{}", condition.cause);
            logged = Some(Instant::now());
        }
        let conditions = duplicates(&context).into_iter().chain(foreign).collect();
        context.health.state().of_identity = conditions;
    }
}

fn duplicates(context: &Context) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for duplicate in context.keyspaces.default_store().metrics().duplicates() {
        let member = context.host.members().into_iter().find(|member| member.id == duplicate.member);
        let name = member.map_or_else(|| duplicate.member.to_string(), |member| member.name);
        let cause = format!(
            "member {name} runs twice: at {}, and in a second process that connects from {} and is refused",
            duplicate.original, duplicate.copy
        );
        let advice = "stop the second process, and delete its copy of the data directory";
        conditions.push(Condition::warning("member_duplicated", cause, advice));
    }
    conditions
}

/// Ids come from names, URLs and the token, so a rebuilt cluster has those of the earlier one. It has none of its disks.
async fn foreign_disk(context: &Context) -> Option<Condition> {
    let own =
        (!serves(&context.keyspaces)).then(|| disks(&context.keyspaces)).filter(|own| !own.is_empty())?;
    let mut others = context.host.members();
    others.retain(|member| member.id.0 != context.host.member_id());
    let calls: Vec<_> =
        others.iter().map(|member| context.host.rpc().call(member.id, &DISKS, &(), INTERVAL)).collect();
    let answers = join_all(calls).await;
    let is_other = |theirs: &Vec<u64>| !theirs.is_empty() && theirs.iter().all(|disk| !own.contains(disk));
    let (other, _) = others.iter().zip(answers).find(|(_, answer)| answer.as_ref().is_ok_and(is_other))?;
    Some(Condition::critical(
        "foreign_disk",
        format!(
            "its data directory is from another cluster than the one that {} serves, with the same names and token",
            other.name
        ),
        "give it the right data directory; or move this one away, and use `althing members remove`, then add. Do not repair it",
    ))
}

fn serves(keyspaces: &Keyspaces) -> bool {
    keyspaces.default_store().waiting().is_none() && keyspaces.default_store().leader().is_some()
}

fn disks(keyspaces: &Keyspaces) -> Vec<u64> {
    let membership = keyspaces.default_store().replication().membership;
    membership.members.keys().filter_map(|id| membership.disk(*id)).collect()
}
