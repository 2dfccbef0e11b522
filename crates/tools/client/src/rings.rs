//! One member's view of the eventual keyspaces, as its metrics describe them. That needs no quorum.

use serde::Serialize;

use super::metrics_page::{Page, label};

/// An eventual keyspace, as one member sees it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RingStatus {
    /// Its name.
    pub keyspace: String,
    /// The replicas that each key should have.
    pub replicas: u64,
    /// The members of its ring.
    pub members: u64,
    /// Those that this member cannot reach.
    pub members_down: u64,
    /// The partitions for which this member reaches too few replicas.
    pub partitions_unavailable: u64,
    /// Writes that wait here for another replica.
    pub hints: u64,
    /// What this member holds, as the quota counts it.
    pub size_bytes: u64,
    /// 0 if there is none.
    pub quota_bytes: u64,
}

impl RingStatus {
    /// The eventual keyspaces on a page of metrics.
    pub fn all(page: &Page) -> Vec<RingStatus> {
        let ring = |(labels, members): (&str, f64)| {
            let number = |name: &str| {
                page.value_with(&format!("althing_eventual_{name}"), labels).unwrap_or(0.0) as u64
            };
            Some(RingStatus {
                keyspace: label(labels, "keyspace")?.to_owned(),
                replicas: number("replicas"),
                members: members as u64,
                members_down: number("members_down"),
                partitions_unavailable: number("partitions_unavailable"),
                hints: number("hints"),
                size_bytes: number("size_bytes"),
                quota_bytes: number("quota_bytes"),
            })
        };
        page.samples("althing_eventual_members").filter_map(ring).collect()
    }

    /// Whether this member reaches enough replicas of every key.
    pub fn is_serving(&self) -> bool {
        self.partitions_unavailable == 0
    }
}
