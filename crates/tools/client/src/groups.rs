//! One member's replicas of the keyspaces other than `default`, as its metrics describe them. That needs no quorum.

use keyspaces::DEFAULT;
use serde::Serialize;

use super::metrics_page::{Page, label};

/// How one replica is doing.
#[derive(Clone, Debug, Default, Serialize)]
pub struct GroupStatus {
    /// Its keyspace.
    pub keyspace: String,
    /// Its shard, from 0.
    pub shard: u64,
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it has started and does not serve yet.
    pub is_catching_up: bool,
    /// Whether it has found damage in its log or state, or a replica that differs.
    pub is_damaged: bool,
    /// Its term.
    pub term: u64,
    /// The last committed log index.
    pub index: u64,
    /// The last applied log index.
    pub applied: u64,
    /// As its quota counts it, or else its size on disk.
    pub size_bytes: u64,
    /// 0 if there is none.
    pub quota_bytes: u64,
}

impl GroupStatus {
    /// The replicas on a page; none for etcd or an older version.
    pub fn all(page: &Page) -> Vec<GroupStatus> {
        let group = |(labels, _): (&str, f64)| {
            let value = |name: &str| {
                page.value_with(&format!("althing_group_{name}"), labels).map(|value| value as u64)
            };
            let number = |name| value(name).unwrap_or_default();
            Some(GroupStatus {
                keyspace: label(labels, "keyspace").filter(|name| *name != DEFAULT)?.to_owned(),
                shard: label(labels, "shard")?.parse().ok()?,
                has_leader: number("has_leader") > 0,
                is_leader: number("is_leader") > 0,
                is_catching_up: number("catching_up") > 0,
                is_damaged: ["state_damaged", "log_damage_total", "state_mismatches_total"].map(number)
                    != [0; 3],
                term: number("epoch"),
                index: number("committed_index"),
                applied: number("applied_index"),
                size_bytes: value("size_bytes").unwrap_or(number("disk_bytes")),
                quota_bytes: number("quota_bytes"),
            })
        };
        page.samples("althing_group_has_leader").filter_map(group).collect()
    }

    /// Its keyspace, with the shard unless that is the first.
    pub fn name(&self) -> String {
        match self.shard {
            0 => self.keyspace.clone(),
            shard => format!("{}/{shard}", self.keyspace),
        }
    }

    /// Whether it serves clients.
    pub fn is_serving(&self) -> bool {
        self.has_leader && !self.is_catching_up
    }

    /// Its role, for people.
    pub fn role(&self) -> &'static str {
        match self {
            GroupStatus { has_leader: false, .. } => "no leader",
            GroupStatus { is_catching_up: true, .. } => "catching up",
            GroupStatus { is_leader: true, .. } => "leader",
            GroupStatus { .. } => "follower",
        }
    }
}
