//! The facts for `members replace`: which members run, and what a new member still lacks.

use std::collections::BTreeMap;

use client::{Cause, Client};
use futures_util::future::BoxFuture;
use report::failure::Failure;

use super::facts::{Facts, Member};
use super::{members, peer_tests};

/// The members that run, by id, each with how that is known. A member that only its peers reach runs too.
///
/// # Errors
/// No endpoint tells who the members are, the endpoints belong to several clusters, or it is not known whether a member runs.
pub fn running_members(client: &Client) -> BoxFuture<'_, Result<BTreeMap<u64, String>, Failure>> {
    Box::pin(async move { running(&look(client).await?) })
}

/// What keeps the member `id` from standing in for any other; `None` if nothing does.
///
/// # Errors
/// No endpoint tells who the members are, the endpoints belong to several clusters, or there is no such member.
pub fn shortfall_of_member(client: &Client, id: u64) -> BoxFuture<'_, Result<Option<String>, Failure>> {
    Box::pin(async move {
        let facts = look(client).await?;
        let member = facts.members.iter().flatten().find(|member| member.id == id);
        Ok(shortfall(&facts, member.ok_or_else(|| Failure::new(format_args!("there is no member {id:x}")))?))
    })
}

async fn look(client: &Client) -> Result<Facts, Failure> {
    let facts = members::look(client).await?;
    Ok(Facts { peer_tests: peer_tests::run(client, &facts.members).await, ..facts })
}

fn running(facts: &Facts) -> Result<BTreeMap<u64, String>, Failure> {
    let mut running = BTreeMap::new();
    for member in facts.members.iter().flatten() {
        match evidence_of_running(facts, member) {
            Some(evidence) => drop(running.insert(member.id, evidence)),
            None => check_down(facts, member)?,
        }
    }
    Ok(running)
}

/// A member that does not answer a client is down only if a peer has tried to reach it too.
fn check_down(facts: &Facts, member: &Member) -> Result<(), Failure> {
    let id = member.hex_id();
    let was_tried = peer_tests::made(facts).flat_map(|test| &test.peers).any(|peer| peer.id == id);
    // etcd's members are not asked for a test, so there the client's attempt is all that can be had.
    if was_tried || !member.has_started || facts.peer_tests.is_empty() {
        return Ok(());
    }
    let mut what = format!("cannot tell whether {} runs: no other member could try to reach it", member.name);
    for test in &facts.peer_tests {
        if let Err(why) = &test.outcome {
            what += &format!("\n  {}: {why}", test.asked);
        }
    }
    Err(Failure::new(what).next("nothing was changed; repeat the command, or run althing doctor"))
}

/// Only an answer that was given just now counts. A peer misses a dead member only after seconds, so its status proves nothing.
fn evidence_of_running(facts: &Facts, member: &Member) -> Option<String> {
    match &member.state {
        Ok(state) => return Some(format!("it answers at {}", state.url)),
        Err(error) if error.cause == Cause::Unavailable => return Some("it is catching up".to_owned()),
        Err(_) => {}
    }
    let id = member.hex_id();
    let mut tests = peer_tests::made(facts);
    let test = tests.find(|test| test.peers.iter().any(|peer| peer.id == id && peer.error.is_none()))?;
    Some(format!("{} reaches it", test.name))
}

fn shortfall(facts: &Facts, member: &Member) -> Option<String> {
    let state = match &member.state {
        Ok(state) => state,
        Err(_) if evidence_of_running(facts, member).is_some() && !member.has_started => {
            return Some("it is copying the data".to_owned());
        }
        Err(_) if !member.has_started => return Some("it has not started".to_owned()),
        Err(error) => return Some(format!("it does not serve: {}", error.detail)),
    };
    if let Some(why) = &state.status_failure {
        return Some(format!("its status cannot be read: {why}"));
    }
    let told = &state.told;
    let must_vote = !member.is_learner;
    if state.leader == 0 || told.is_stalled || told.is_recovering || must_vote && told.has_no_vote {
        return Some("it has not caught up in keyspace default".to_owned());
    }
    // The others' replicas show the groups that it does not run yet.
    for group in facts.answering().flat_map(|(_, state)| &state.told.groups) {
        let hosts = facts.placement.as_ref().and_then(|it| it.hosts(&group.keyspace, group.shard as usize));
        if hosts.is_some_and(|hosts| hosts.iter().all(|host| !host.is(member.id))) {
            continue;
        }
        let own = told.groups.iter().find(|own| own.shard == group.shard && own.keyspace == group.keyspace);
        let is_in_sync = own.is_some_and(|own| {
            own.is_serving() && !own.is_recovering && (!must_vote || own.voters.contains(&member.hex_id()))
        });
        if !is_in_sync {
            return Some(format!("it has not caught up in keyspace {}", group.keyspace));
        }
    }
    if let Some(ring) = told.rings.iter().find(|ring| ring.is_joining) {
        return Some(format!("it is copying the keys of keyspace {}", ring.keyspace));
    }
    facts.answering().find_map(|(other, _)| {
        let error =
            peer_tests::failure(facts, member, other).or(peer_tests::failure(facts, other, member))?;
        Some(format!("no new connection can be opened between it and {}: {error}", other.name))
    })
}

#[cfg(test)]
mod tests {
    use api_types::groups::GroupStatus;
    use api_types::rings::RingStatus;

    use super::*;
    use crate::doctor::facts::State;
    use crate::doctor::facts::testing::{change, healthy, silence};
    use crate::doctor::peer_tests::testing::tested;

    #[test]
    fn a_member_is_down_only_if_its_peers_do_not_reach_it_either() {
        let evidence = |mut facts: Facts| {
            silence(&mut facts, 3, "timed out");
            evidence_of_running(&facts, third(&facts))
        };
        assert_eq!(evidence(tested(healthy(), &[(1, 3)])).unwrap(), "n2 reaches it");
        assert_eq!(evidence(tested(healthy(), &[(1, 3), (2, 3)])), None);
    }

    /// The member has just died, so no peer misses it yet.
    #[test]
    fn a_silent_member_is_neither_running_nor_down_if_no_peer_could_try_it() {
        let mut facts = tested(healthy(), &[(1, 3), (2, 3)]);
        silence(&mut facts, 3, "refused");
        facts.peer_tests.truncate(2);
        facts.peer_tests[0].outcome = Err("connection reset".to_owned());
        assert_eq!(Vec::from_iter(running(&facts).unwrap().into_keys()), [1, 2]);

        facts.peer_tests[1].outcome = Err("timed out".to_owned());
        let why = running(&facts).unwrap_err().to_string();
        assert!(why.starts_with("cannot tell whether n3 runs") && why.contains("n2: timed out"), "{why}");
    }

    #[test]
    fn a_new_member_is_ready_only_when_it_votes_everywhere() {
        let lack = |fault: fn(&mut State)| {
            let voters = ["1", "2", "3"].map(str::to_owned).to_vec();
            let cache =
                GroupStatus { keyspace: "cache".to_owned(), has_leader: true, voters, ..Default::default() };
            let mut facts = healthy();
            (1..=3).for_each(|id| change(&mut facts, id, |state| state.told.groups = vec![cache.clone()]));
            change(&mut facts, 3, fault);
            shortfall(&facts, third(&facts)).unwrap_or_default()
        };
        assert_eq!(lack(|_| {}), "");
        assert!(lack(|state| state.told.has_no_vote = true).ends_with("keyspace default"));
        assert!(lack(|state| state.told.groups.clear()).ends_with("keyspace cache"));
        assert!(lack(|state| state.told.groups[0].voters.truncate(2)).ends_with("keyspace cache"));
        let copies = |state: &mut State| {
            state.told.rings = vec![RingStatus { is_joining: true, ..Default::default() }]
        };
        assert!(lack(copies).starts_with("it is copying"));
        let facts = tested(healthy(), &[(1, 3)]);
        assert!(shortfall(&facts, third(&facts)).unwrap().ends_with("between it and n1: timed out"));
    }

    fn third(facts: &Facts) -> &Member {
        &facts.members.as_ref().unwrap()[2]
    }
}
