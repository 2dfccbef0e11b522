//! Has each member open a new connection to each other one, and judges the outcomes.
//!
//! A member of 0.7.0 or earlier has no such test. Its connections are unknown: neither working nor broken.

use std::time::Duration;

use api_types::peer_test::{PATH, PeerTest, TestedPeer};
use client::api::unless_not_found;
use client::{CallError, Cause, Client};
use futures_util::future::join_all;
use http::Method;
use report::failure::Failure;
use sim_hooks::planted;
use types::ColdSort;

use super::facts::{Facts, Finding, Member, Origin, State};
use super::problems::{DISKS_SLOW, LINKS_BROKEN, MEMBERS_DOWN};

pub const ABOUT: &str = "peers";

/// The key of the new connections that fail between members that are up.
const CONNECTIONS_FAIL: &str = "connections fail";

/// The key of the old disks in a cluster where no member serves.
const DISKS_OLD: &str = "disks old";

/// A member takes up to 8 s, and may first finish another caller's test.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A request for a test.
#[derive(Clone, Debug)]
pub struct AskedTest {
    /// The member's name, or the endpoint if no member tells the names.
    pub asked: String,
    /// `None` if it has no such test.
    pub outcome: Result<Option<PeerTest>, String>,
}

/// Asks the members that serve or are catching up. If all are catching up, they are known only by their endpoints.
pub async fn run(client: &Client, members: &Result<Vec<Member>, CallError>) -> Vec<AskedTest> {
    planted!(PeersAreNotDialed => return Vec::new());
    let target = |member: &Member| {
        let url = match &member.state {
            Ok(state) if state.consensus.is_empty() => return None, // etcd
            Ok(state) => &state.url,
            Err(error) if error.cause == Cause::Unavailable => member.client_urls.first()?,
            Err(_) => return None,
        };
        Some((member.name.clone(), client.at(url).ok()?))
    };
    let targets = match members {
        Ok(members) => members.iter().filter_map(target).collect(),
        Err(error) if error.cause == Cause::Unavailable => client.each(),
        Err(_) => Vec::new(),
    };
    let ask = async |(asked, alone): (String, Client)| {
        // A login would need a quorum.
        let alone = alone.without_login().with_timeout(TIMEOUT);
        let outcome = unless_not_found(alone.api_send(Method::POST, PATH, &()).await);
        AskedTest { asked, outcome: outcome.map_err(|failure| Failure::from(failure).what().to_owned()) }
    };
    let calls: Vec<_> = targets.into_iter().map(ask).collect();
    join_all(calls).await
}

/// The tests that were made.
pub fn made(facts: &Facts) -> impl Iterator<Item = &PeerTest> {
    facts.peer_tests.iter().filter_map(|asked| asked.outcome.as_ref().ok()?.as_ref())
}

/// Names the members that have no test, if there are any.
pub fn untested(facts: &Facts) -> Option<String> {
    let earlier = facts.peer_tests.iter().filter(|asked| matches!(asked.outcome, Ok(None)));
    let names: Vec<&str> = earlier.map(|asked| asked.asked.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!("new connections from {} were not tried: the release has no such test", names.join(", "))
    })
}

/// Why `from` could not open a new connection to `to`, if it has tried and failed.
pub fn failure<'a>(facts: &'a Facts, from: &Member, to: &Member) -> Option<&'a str> {
    let test = made(facts).find(|test| test.member == from.hex_id())?;
    test.peers.iter().find(|peer| peer.id == to.hex_id())?.error.as_deref()
}

/// Whether one of two members already reports that the other's messages do not arrive.
pub fn is_link_broken(one: &Member, other: &Member) -> bool {
    let misses = |at: &Member, from: &Member| {
        at.state.as_ref().is_ok_and(|State { told, .. }| {
            told.silent_members.iter().chain(&told.large_packets_lost_from).any(|id| *id == from.hex_id())
        })
    };
    misses(one, other) || misses(other, one)
}

/// The key of the findings that explain why no member serves, although enough of them run.
pub fn cause_of_outage(facts: &Facts) -> Option<&'static str> {
    let failed: Vec<_> =
        made(facts).flat_map(|test| &test.peers).filter(|peer| peer.error.is_some()).collect();
    if failed.iter().any(|peer| made(facts).any(|test| test.member == peer.id)) {
        return Some(CONNECTIONS_FAIL);
    }
    if made(facts).any(|test| test.has_old_disk) {
        return Some(DISKS_OLD);
    }
    let is_any_disk_slow = made(facts).any(|test| test.slow_sync_seconds.is_some());
    (failed.is_empty() && is_any_disk_slow).then_some(DISKS_SLOW)
}

pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings: Vec<_> = made(facts).filter_map(slow_disk).collect();
    // Otherwise a member that serves reports them as a condition.
    if facts.members.is_err() {
        findings.extend(made(facts).filter(|test| test.has_old_disk).map(old_disk));
    }
    findings.extend(failed_dials(facts).into_iter().map(FailedDial::into_finding));
    findings.extend(untested(facts).map(|what| Finding::unknown(ABOUT, what, "upgrade those members")));
    for AskedTest { asked, outcome } in &facts.peer_tests {
        if let (Ok(_), Err(why)) = (&facts.members, outcome) {
            findings.push(Finding::unasked(ABOUT, &format!("the connection test of {asked}"), why));
        }
    }
    let members = facts.members.as_ref().map_or(0, Vec::len);
    if findings.is_empty() && members > 1 && made(facts).count() == members {
        findings.push(Finding::fine(ABOUT, "each member can open a new connection to each other one"));
    }
    findings
}

fn old_disk(test: &PeerTest) -> Finding {
    let what = format!("{} has started on an old copy of its data directory, and does not vote", test.name);
    let next = "start the members that are down; if half or more have old copies, stop all, \
                and run althing repair-quorum on the newest";
    Finding::wrong("data", what, next).merged_as(DISKS_OLD)
}

fn slow_disk(test: &PeerTest) -> Option<Finding> {
    let what = format!(
        "the disk of {} is too slow for an election: a sync takes up to {:.0} ms",
        test.name,
        test.slow_sync_seconds? * 1000.0
    );
    let next = "check the disk with iostat -x 5; until it is faster, set --election-timeout to ten syncs";
    Some(Finding::wrong("disk", what, next).merged_as(DISKS_SLOW))
}

/// The members whose dials to one member end with the same error.
struct FailedDial<'a> {
    from: Vec<&'a str>,
    to: &'a str,
    error: &'a str,
    origin: Origin,
}

fn failed_dials(facts: &Facts) -> Vec<FailedDial<'_>> {
    let mut each = Vec::new();
    match &facts.members {
        Ok(members) => {
            for from in members {
                let started = members.iter().filter(|to| to.has_started);
                each.extend(started.filter_map(|to| between(facts, from, to)));
            }
        }
        Err(_) => {
            for test in made(facts) {
                each.extend(test.peers.iter().filter_map(|peer| while_none_serves(facts, test, peer)));
            }
        }
    }
    let mut merged: Vec<FailedDial<'_>> = Vec::new();
    for dial in each {
        match merged
            .iter_mut()
            .find(|it| (it.to, it.error, &it.origin) == (dial.to, dial.error, &dial.origin))
        {
            Some(same) => same.from.extend(dial.from),
            None => merged.push(dial),
        }
    }
    merged
}

fn between<'a>(facts: &'a Facts, from: &'a Member, to: &'a Member) -> Option<FailedDial<'a>> {
    let is_broken = is_link_broken(from, to);
    // A link's last error counts only while the link is broken: just after a restart, the next attempt is merely not due yet.
    let of_link = || {
        let errors = &from.state.as_ref().ok().filter(|_| is_broken)?.told.dial_errors;
        errors.iter().find(|(id, _)| *id == to.hex_id()).map(|(_, error)| error.as_str())
    };
    let error = failure(facts, from, to).or_else(of_link)?;
    let origin = match &to.state {
        Err(error) if error.cause == Cause::Unreachable => Origin::EffectOf(MEMBERS_DOWN),
        Ok(_) if is_broken && from.state.is_ok() => Origin::EffectOf(LINKS_BROKEN),
        Ok(_) | Err(_) => Origin::Shared(CONNECTIONS_FAIL.to_owned()),
    };
    Some(FailedDial { from: vec![&from.name], to: &to.name, error, origin })
}

fn while_none_serves<'a>(
    facts: &'a Facts,
    test: &'a PeerTest,
    peer: &'a TestedPeer,
) -> Option<FailedDial<'a>> {
    let (to, origin) = match made(facts).find(|other| other.member == peer.id) {
        Some(other) => (&other.name, Origin::Shared(CONNECTIONS_FAIL.to_owned())),
        None => (&peer.name, Origin::EffectOf(MEMBERS_DOWN)),
    };
    Some(FailedDial { from: vec![&test.name], to, error: peer.error.as_deref()?, origin })
}

impl FailedDial<'_> {
    fn into_finding(mut self) -> Finding {
        self.from.cold_sort();
        let what =
            format!("{} cannot open a new connection to {}: {}", self.from.join(", "), self.to, self.error);
        let next = "check that it runs, and the name server, firewalls and certificates of the peer ports; \
                    restart no member that still serves until then";
        Finding { origin: self.origin, ..Finding::wrong(ABOUT, what, next) }
    }
}

#[cfg(test)]
pub mod testing {
    use super::*;

    /// Each of three members has made its test. The `failed` pairs are a dialer and its peer.
    pub fn tested(facts: Facts, failed: &[(u64, u64)]) -> Facts {
        let test = |from: u64| {
            let peer = |to: u64| TestedPeer {
                id: to.to_string(),
                name: format!("n{to}"),
                error: failed.contains(&(from, to)).then(|| "timed out".to_owned()),
            };
            let peers = (1..=3).filter(|to| *to != from).map(peer).collect();
            let test =
                PeerTest { member: from.to_string(), name: format!("n{from}"), peers, ..PeerTest::default() };
            AskedTest { asked: test.name.clone(), outcome: Ok(Some(test)) }
        };
        Facts { peer_tests: (1..=3).map(test).collect(), ..facts }
    }
}

#[cfg(test)]
mod tests {
    use super::testing::tested;
    use super::*;
    use crate::doctor::facts::Verdict;
    use crate::doctor::facts::testing::{change, healthy, says, silence, wrongs};
    use crate::doctor::problems;

    #[test]
    fn a_port_that_takes_no_new_connections_is_named_while_the_old_ones_work() {
        let facts = tested(healthy(), &[(1, 3), (2, 3)]);
        assert_eq!(causes(&facts), ["n1, n2 cannot open a new connection to n3: timed out"]);
    }

    #[test]
    fn a_member_that_restarts_adds_no_problem_of_its_own() {
        assert_eq!(findings(&tested(healthy(), &[]))[0].verdict, Verdict::Fine);
        let mut facts = tested(healthy(), &[(1, 3), (2, 3)]);
        silence(&mut facts, 3, "refused");
        assert_eq!(causes(&facts), ["n3 does not answer: refused"]);
        says(&facts, "n1, n2 cannot open a new connection to n3: timed out");
    }

    #[test]
    fn the_last_error_of_a_link_is_shown_only_while_the_link_is_broken() {
        let mut facts = healthy();
        change(&mut facts, 1, |state| state.told.dial_errors = vec![("3".to_owned(), "no route".to_owned())]);
        assert_eq!(findings(&facts), []);
        change(&mut facts, 1, |state| state.told.silent_members = vec!["3".to_owned()]);
        says(&facts, "n1 cannot open a new connection to n3: no route");
    }

    #[test]
    fn an_earlier_release_is_neither_healthy_nor_broken() {
        let mut facts = tested(healthy(), &[]);
        facts.peer_tests[1].outcome = Ok(None);
        let [only] = &findings(&facts)[..] else { panic!("{:?}", findings(&facts)) };
        assert!(only.verdict == Verdict::Unknown && only.what.contains("from n2 were not tried"), "{only:?}");
    }

    #[test]
    fn when_no_member_serves_a_known_cause_replaces_the_advice_to_repair_the_quorum() {
        let waiting = CallError::new(Cause::Unavailable, "member is catching up", Some("repair-quorum"));
        let outage =
            |failed: &[(u64, u64)]| tested(Facts { members: Err(waiting.clone()), ..healthy() }, failed);
        let advises_repair =
            |facts: &Facts| wrongs(&crate::doctor::findings(facts)).contains("repair-quorum");

        let mut slow = outage(&[]);
        slow.peer_tests[1].outcome.as_mut().unwrap().as_mut().unwrap().slow_sync_seconds = Some(2.048);
        assert_eq!(causes(&slow), ["the disk of n2 is too slow for an election: a sync takes up to 2048 ms"]);
        let walled = outage(&[(1, 2)]);
        assert_eq!(causes(&walled), ["n1 cannot open a new connection to n2: timed out"]);
        assert!(!advises_repair(&slow) && !advises_repair(&walled));

        let mut reverted = outage(&[]);
        reverted.peer_tests[1].outcome.as_mut().unwrap().as_mut().unwrap().has_old_disk = true;
        assert_eq!(
            causes(&reverted),
            ["n2 has started on an old copy of its data directory, and does not vote"]
        );

        let mut alone = outage(&[(1, 2), (1, 3)]);
        alone.peer_tests.truncate(1);
        assert!(advises_repair(&alone));
    }

    fn causes(facts: &Facts) -> Vec<String> {
        problems(&crate::doctor::findings(facts)).iter().map(|it| it.causes[0].what.clone()).collect()
    }
}
