//! Reads the primaries of a Redis Cluster from `CLUSTER NODES`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::endpoint::Endpoint;

/// A node that has slots.
pub struct SlotOwner {
    /// With the login and the certificates of the node that was asked.
    pub endpoint: Endpoint,
    /// Its slots.
    pub slots: Vec<RangeInclusive<usize>>,
    /// Whether it is giving or taking a slot.
    pub is_moving_slots: bool,
    /// Whether it is the node that was asked.
    pub is_asked: bool,
}

impl SlotOwner {
    /// A server outside a cluster.
    pub fn alone(endpoint: &Endpoint) -> SlotOwner {
        let all_slots = 0..=redis_machine::SLOTS - 1;
        let slots = vec![all_slots];
        SlotOwner { endpoint: endpoint.clone(), slots, is_moving_slots: false, is_asked: true }
    }

    /// Reads the answer of `asked`. `None` if it is malformed.
    pub fn list(listing: &str, asked: &Endpoint) -> Option<Vec<SlotOwner>> {
        // Certificates have names or addresses, and the URL shows which.
        let needs_names = asked.is_secure() && asked.host.parse::<IpAddr>().is_err();
        // Such a name may lead to any of several nodes, so even the one that has answered is dialled by its address.
        let has_others =
            listing.lines().any(|line| !line.contains("myself") && line.split(' ').nth(8).is_some());
        let may_be_balanced = needs_names && has_others;
        let mut owners = Vec::new();
        for line in listing.lines() {
            let words: Vec<_> = line.split_ascii_whitespace().collect();
            let [_, address, flags, _, _, _, _, _, ranges @ ..] = &words[..] else { return None };
            if ranges.is_empty() {
                continue;
            }
            let (mut endpoint, is_asked) = (asked.clone(), flags.contains("myself"));
            let (host, port) = address.split('@').next()?.rsplit_once(':')?;
            // Hosted services put a name in the place of the address.
            let listed_name = Some(host).filter(|host| !host.is_empty() && host.parse::<IpAddr>().is_err());
            let name = address.split(',').nth(1).filter(|name| !name.is_empty()).or(listed_name);
            let is_dialled = !is_asked || (may_be_balanced && !host.is_empty());
            if let Some(host) = name.filter(|_| needs_names).or(is_dialled.then_some(host)) {
                (endpoint.host, endpoint.port) = (host.to_owned(), port.parse().ok()?);
            }
            let slots = ranges.iter().filter_map(|range| {
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                Some(first.parse().ok()?..=last.parse().ok()?)
            });
            let is_moving_slots = ranges.iter().any(|range| range.starts_with('['));
            owners.push(SlotOwner { endpoint, slots: slots.collect(), is_moving_slots, is_asked });
        }
        Some(owners)
    }

    /// How many slots these nodes have together.
    pub fn slot_count(owners: &[SlotOwner]) -> usize {
        owners.iter().flat_map(|owner| &owner.slots).map(|range| range.clone().count()).sum()
    }

    /// Its slots as `CLUSTER NODES` writes them.
    pub(super) fn slots_text(&self) -> String {
        let text = |range: &RangeInclusive<usize>| match (range.start(), range.end()) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first}-{last}"),
        };
        Vec::from_iter(self.slots.iter().map(text)).join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_with_slots_are_reached_by_name_where_certificates_have_names() {
        let listing = "a :1@2,,shard-id=7 myself,master - 0 0 1 connected 0-9 12\n\
            b 10.0.0.2:3@4,name master - 0 0 2 connected 10-11 [12-<-a]\n\
            c 10.0.0.3:5@6 slave a 0 0 1 connected";
        for (url, expected) in [
            ("redis://seed:1", ["seed:1 0-9 12 false", "10.0.0.2:3 10-11 true"]),
            ("rediss://seed:1", ["seed:1 0-9 12 false", "name:3 10-11 true"]),
            ("rediss://10.0.0.1:1", ["10.0.0.1:1 0-9 12 false", "10.0.0.2:3 10-11 true"]),
        ] {
            let asked = crate::redis_endpoint(url, &client::Credentials::default()).unwrap();
            let describe =
                |it: &SlotOwner| format!("{} {} {}", it.endpoint, it.slots_text(), it.is_moving_slots);
            assert_eq!(
                Vec::from_iter(SlotOwner::list(listing, &asked).unwrap().iter().map(describe)),
                expected
            );
        }
    }

    #[test]
    fn a_name_for_several_nodes_is_not_used_for_one_of_them() {
        let asked = crate::redis_endpoint("rediss://seed:1", &client::Credentials::default()).unwrap();
        let endpoints = |listing: &str| {
            Vec::from_iter(SlotOwner::list(listing, &asked).unwrap().iter().map(|it| it.endpoint.to_string()))
        };
        let own = "a 10.0.0.1:2@9 myself,master - 0 0 1 connected 0-9";
        assert_eq!(endpoints(own), ["seed:1"]);
        assert_eq!(
            endpoints(&format!("{own}\nb 10.0.0.1:3@9 master - 0 0 2 connected 10")),
            ["10.0.0.1:2", "10.0.0.1:3"]
        );
    }
}
