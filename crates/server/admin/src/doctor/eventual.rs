//! What the members' answers say about each eventual keyspace. Each fault is reported once, for the member where it is worst.

use std::collections::BTreeMap;

use eventual_store::{LARGE_KEY_BYTES, MANY_SIBLINGS, PARTITIONS};

use super::cluster::QUOTA_USED_MAX;
use super::facts::{Facts, Finding, Member};
use api_types::eventual::PATH;
use api_types::rings::RingStatus;
use report::output::size;

const ABOUT: &str = "keyspace";

/// A few hints come and go whenever a replica is slow.
const HINTS_MAX: u64 = 1000;

/// A round of repair with one peer takes seconds, unless it has much to copy.
const REPAIR_LAG_SECONDS_MAX: u64 = 600;

/// A member, and the keyspace as it sees it.
type View<'a> = (&'a Member, &'a RingStatus);

/// For each eventual keyspace, what is wrong with it, or that nothing is.
pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut keyspaces: BTreeMap<&str, Vec<View<'_>>> = BTreeMap::new();
    for (member, state) in facts.answering() {
        for ring in &state.told.rings {
            keyspaces.entry(&ring.keyspace).or_default().push((member, ring));
        }
    }
    keyspaces.iter().flat_map(|(name, views)| of_keyspace(name, views)).collect()
}

fn of_keyspace(name: &str, views: &[View<'_>]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let wrong = |what: String, remedy: &str| {
        Finding::wrong(ABOUT, format!("{name}: {what}"), remedy).concerning("keyspace", name)
    };
    if let Some((member, ring)) = worst(views, 0, |ring| ring.partitions_unavailable) {
        let percent = (100 * ring.partitions_unavailable).div_ceil(PARTITIONS as u64);
        let what =
            format!("{} reaches too few replicas to read or write {percent} % of the keys", member.name);
        findings.push(
            wrong(what, "start or reconnect the members that are down, or add members")
                .critical()
                .follows_unreachable(),
        );
    }
    if let Some((member, ring)) = worst(views, 0, |ring| ring.members_down) {
        let mut what =
            format!("{} cannot reach {} of {} members", member.name, ring.members_down, ring.members);
        if ring.hidden_bytes > 0 {
            let absent = ring.names_down.join(", ");
            what += &format!("; {} of deleted and expired keys wait for {absent}", size(ring.hidden_bytes));
        }
        findings.push(wrong(what, "start, reconnect or remove them").follows_unreachable());
    }
    if let Some((_, ring)) = worst(views, 0, |ring| ring.replicas.saturating_sub(ring.members)) {
        let what = format!("each key has only {} of {} replicas", ring.members, ring.replicas);
        findings.push(wrong(what, "althing members add, or undrain a member"));
    }
    if let Some((member, _)) = worst(views, 0, |ring| ring.is_joining.into()) {
        let what = format!("the replica on {} is not filled, and counts for no quorum", member.name);
        findings.push(wrong(
            what,
            "stop no other member until it is; the member's condition says what it waits for",
        ));
    }
    if let Some((member, ring)) = worst(views, HINTS_MAX, |ring| ring.hints) {
        let what = format!("{} holds {} hints: writes that another replica lacks", member.name, ring.hints);
        findings.push(
            wrong(what, "start the members that are down; if all are up, check their disks and the network")
                .follows_unreachable(),
        );
    }
    if let Some((member, ring)) = worst(views, (100.0 * QUOTA_USED_MAX) as u64, percent_of_quota) {
        let what = format!("{} uses {} of {}", member.name, size(ring.size_bytes), size(ring.quota_bytes));
        findings.push(wrong(
            what,
            &format!("delete keys, add members, or althing keyspace update {name} --quota SIZE"),
        ));
    }
    // The keyspace still serves all keys, so the rest does not change the exit code.
    let warning = |what: String, remedy: &str| {
        Finding::risk(ABOUT, format!("{name}: {what}"), remedy).concerning("keyspace", name)
    };
    if let Some((member, ring)) = worst(views, REPAIR_LAG_SECONDS_MAX, |ring| ring.repair_lag_seconds) {
        let minutes = ring.repair_lag_seconds / 60;
        let what = format!(
            "{} has not finished a repair with every other replica for {minutes} minutes",
            member.name
        );
        findings.push(
            warning(
                what,
                "start the members that are down; if all are up, check their disks and the network",
            )
            .follows_unreachable(),
        );
    }
    let listed = format!("GET {PATH}/{name} on that member lists them");
    if let Some((member, ring)) = worst(views, 0, |ring| ring.keys_with_many_siblings) {
        let what = format!(
            "{} holds {} with {MANY_SIBLINGS} siblings or more",
            member.name,
            keys(ring.keys_with_many_siblings)
        );
        findings.push(warning(what, &format!("read each key and write it with its context; {listed}")));
    }
    if let Some((member, ring)) = worst(views, 0, |ring| ring.large_keys) {
        let what =
            format!("{} holds {} of {} or more", member.name, keys(ring.large_keys), size(LARGE_KEY_BYTES));
        findings.push(warning(
            what,
            &format!("spread their data over more keys, as a key cannot grow beyond twice that; {listed}"),
        ));
    }
    if findings.is_empty() {
        findings.push(Finding::fine(ABOUT, format_args!("{name}: {} members up, eventual", views.len())));
    }
    findings
}

/// The view with the highest `figure`, if that is above `limit`.
fn worst<'a>(views: &[View<'a>], limit: u64, figure: fn(&RingStatus) -> u64) -> Option<View<'a>> {
    views.iter().copied().max_by_key(|(_, ring)| figure(ring)).filter(|(_, ring)| figure(ring) > limit)
}

fn keys(count: u64) -> String {
    format!("{count} {}", if count == 1 { "key" } else { "keys" })
}

fn percent_of_quota(ring: &RingStatus) -> u64 {
    ring.size_bytes.saturating_mul(100).checked_div(ring.quota_bytes).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::Verdict;
    use crate::doctor::facts::testing::{change, healthy, says};

    /// A keyspace on three members, with `fault` in n2's view of it.
    fn with(fault: fn(&mut RingStatus)) -> Facts {
        let mut facts = healthy();
        let cart =
            RingStatus { keyspace: "cart".to_owned(), replicas: 3, members: 3, ..RingStatus::default() };
        (1..=3).for_each(|id| change(&mut facts, id, |state| state.told.rings = vec![cart.clone()]));
        change(&mut facts, 2, |state| fault(&mut state.told.rings[0]));
        facts
    }

    #[test]
    fn a_healthy_eventual_keyspace_has_one_line() {
        let facts = with(|ring| (ring.hints, ring.size_bytes, ring.repair_lag_seconds) = (5, 1 << 40, 30));
        assert_eq!(findings(&facts), [Finding::fine(ABOUT, "cart: 3 members up, eventual")]);
    }

    #[test]
    fn each_fault_of_an_eventual_keyspace_is_named() {
        says(
            &with(|ring| ring.partitions_unavailable = 1),
            "n2 reaches too few replicas to read or write 1 %",
        );
        says(&with(|ring| ring.members_down = 1), "cart: n2 cannot reach 1 of 3 members");
        says(
            &with(|ring| {
                (ring.members_down, ring.names_down, ring.hidden_bytes) = (1, vec!["n3".to_owned()], 9 << 20)
            }),
            "9.0 MiB of deleted and expired keys wait for n3",
        );
        says(&with(|ring| ring.members = 2), "each key has only 2 of 3 replicas");
        says(&with(|ring| ring.is_joining = true), "cart: the replica on n2 is not filled");
        says(&with(|ring| ring.hints = 5000), "n2 holds 5000 hints");
        says(&with(|ring| (ring.size_bytes, ring.quota_bytes) = (9 << 20, 10 << 20)), "n2 uses 9.0 MiB of");
    }

    #[test]
    fn heavy_keys_and_a_late_repair_are_only_warnings() {
        for (facts, text) in [
            (with(|ring| ring.repair_lag_seconds = 900), "every other replica for 15 minutes"),
            (with(|ring| ring.keys_with_many_siblings = 1), "n2 holds 1 key with 25 siblings or more"),
            (with(|ring| ring.large_keys = 2), "n2 holds 2 keys of 2.0 MiB or more"),
        ] {
            let [found] = &findings(&facts)[..] else { panic!("not one finding for {text:?}") };
            assert!(found.what.contains(text), "{found:?}");
            assert_eq!((found.verdict, found.severity.is_some()), (Verdict::Fine, true));
        }
    }
}
