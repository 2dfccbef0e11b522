//! The role of a cluster, which group 0 stores. Every change is a compare-and-set of its generation.
//!
//! ```text
//!   the source:   Primary ──▶ Frozen ──▶ Mirror        Primary ──▶ Superseded ──▶ Mirror
//!   the mirror:   Mirror ──▶ Switching ──▶ Opening ──▶ Primary        Mirror ──▶ Forcing ──▶ Opening ──▶ Primary
//! ```

use bytes::Bytes;
use keyspaces::{Catalog, DEFAULT, GroupId};
use serde::{Deserialize, Serialize};
use service_kit::ApiError;
use state_machine::mirror::{MirrorCommand, StepNumber, StoredRole};
use types::{Reader, Wire, WireError};

use crate::api::Phase;
use crate::{Mirror, Result, unavailable};

/// It is stored and sent as JSON: fields may be added, and are never renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Role {
    /// 0 while the cluster has no stored role.
    pub(crate) generation: u64,
    pub(crate) phase: Phase,
    /// Random, and never changed. Cluster ids are not enough, since a cluster that is rebuilt from the same flags has the same.
    pub(crate) cluster: u64,
    /// Names the history of the data. Each promotion begins a new one, and a mirror has its source's.
    pub(crate) timeline: u64,
    /// After a promotion, the timeline before it. When superseded, that of the successor.
    pub(crate) peer_timeline: u64,
    /// The other cluster's URLs, or the location of its archive.
    pub(crate) peer: Vec<String>,
    /// While frozen, the mirror's `cluster`.
    pub(crate) successor: u64,
    /// While frozen, since when.
    pub(crate) frozen_ms: i64,
    /// The mirror's generation in which the switchover began that is under way, or that made this cluster the primary.
    pub(crate) switchover: u64,
    /// The generation in which it began to follow this source. It names the relay log's contents.
    pub(crate) relay: u64,
    pub(crate) delay_ms: u64,
    /// The source has lost writes that this mirror has, so it has stopped following.
    pub(crate) is_diverged: bool,
    /// While forcing: the latest cut that may be applied.
    pub(crate) until_ms: Option<i64>,
    /// After a forced promotion of either cluster: the time of the last cut that both have.
    pub(crate) forced_at_ms: Option<i64>,
    /// After a forced promotion: whether the old source is known to take no writes.
    pub(crate) is_peer_fenced: bool,
    /// After a switchover: the shards and rings that had the old source's data.
    pub(crate) handback: Vec<Part>,
    pub(crate) abort_reason: Option<String>,
}

/// One shard of a keyspace. The two clusters give it different group ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Shard {
    pub(crate) keyspace: String,
    pub(crate) number: u32,
}

/// A shard or a ring, and its id in one cluster. The id changes when a keyspace is replaced by another of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) shard: Shard,
    pub(crate) id: u64,
}

types::wire_fields! {
    Shard { keyspace, number }
    Part { shard, id }
}

impl Role {
    /// The number of the one step that each group takes for this generation.
    pub(crate) fn step(&self) -> StepNumber {
        StepNumber { generation: self.generation, sequence: 0 }
    }

    /// A role that keeps only the cluster's identity and timeline.
    pub(crate) fn bare(&self, phase: Phase) -> Role {
        Role {
            generation: self.generation,
            phase,
            cluster: self.cluster,
            timeline: self.timeline,
            ..Role::default()
        }
    }

    pub(crate) fn follows(&self) -> bool {
        matches!(self.phase, Phase::Mirror | Phase::Switching | Phase::Forcing)
    }

    pub(crate) fn has_live_peer(&self) -> bool {
        self.peer.first().is_some_and(|peer| is_url(peer))
    }

    /// Whether it has taken the place of `timeline`, or is about to.
    pub(crate) fn succeeds(&self, timeline: u64) -> bool {
        matches!(self.phase, Phase::Opening | Phase::Primary)
            && timeline != 0
            && self.peer_timeline == timeline
    }
}

impl Wire for Role {
    fn encode(&self, out: &mut Vec<u8>) {
        Bytes::from(serde_json::to_vec(self).unwrap_or_default()).encode(out);
    }

    fn decode(input: &mut Reader) -> std::result::Result<Role, WireError> {
        serde_json::from_slice(&Bytes::decode(input)?)
            .map_err(|_| WireError::Range { what: "role of a cluster" })
    }
}

impl Shard {
    pub(crate) fn of_default() -> Shard {
        Shard { keyspace: DEFAULT.to_owned(), number: 0 }
    }

    /// Its group in `catalog`, if that is ready.
    pub(crate) fn group_in(&self, catalog: &Catalog) -> Option<GroupId> {
        if self.keyspace == DEFAULT {
            return Some(GroupId(0));
        }
        catalog
            .keyspace(&self.keyspace)?
            .groups
            .get(self.number as usize)
            .filter(|group| group.is_ready())
            .map(|group| group.id)
    }
}

impl std::fmt::Display for Shard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.keyspace, self.number)
    }
}

/// The keyspaces that a mirror copies.
pub(crate) fn mirrored(catalog: &Catalog) -> impl Iterator<Item = &keyspaces::Keyspace> {
    let has_log =
        |keyspace: &&keyspaces::Keyspace| keyspace.model != keyspaces::RELAY && !keyspace.is_memory_only();
    catalog.keyspaces().iter().filter(|keyspace| keyspace.is_ready()).filter(has_log)
}

/// Their groups that are ready, after group 0.
pub(crate) fn shards_of(catalog: &Catalog) -> Vec<Part> {
    let mut parts = vec![Part { shard: Shard::of_default(), id: 0 }];
    for keyspace in mirrored(catalog) {
        let ready = (0..).zip(&keyspace.groups).filter(|(_, group)| group.is_ready());
        parts.extend(ready.map(|(number, group)| Part {
            shard: Shard { keyspace: keyspace.name.clone(), number },
            id: group.id.0,
        }));
    }
    parts
}

/// Those that have a ring in place of groups.
pub(crate) fn rings_of(catalog: &Catalog) -> Vec<Part> {
    let part = |it: &keyspaces::Keyspace| {
        Some(Part { shard: Shard { keyspace: it.name.clone(), number: 0 }, id: it.ring.as_ref()?.id.0 })
    };
    mirrored(catalog).filter_map(part).collect()
}

pub(crate) fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

pub(crate) fn random_id() -> u64 {
    rand::random::<u64>().max(1)
}

impl Mirror {
    /// As this member has applied it.
    pub(crate) fn role(&self) -> Role {
        let stored = self
            .keyspaces()
            .default_store()
            .mirroring()
            .borrow()
            .as_ref()
            .map(|mirroring| mirroring.role.clone());
        let Some(StoredRole { generation, bytes }) = stored.filter(|stored| stored.generation > 0) else {
            return Role::default();
        };
        Role { generation, ..Role::from_bytes(bytes).expect("only this crate stores a role") }
    }

    /// With every change that was acknowledged before this call.
    pub(crate) async fn current_role(&self) -> Result<Role> {
        self.keyspaces().default_store().read_barrier(self.timeout()).await.map_err(unavailable)?;
        Ok(self.role())
    }

    /// The same. A cluster that has none gets its identity first.
    pub(crate) async fn identified_role(&self) -> Result<Role> {
        let role = self.current_role().await?;
        if role.generation > 0 {
            return Ok(role);
        }
        let outcome = self.set_role(Role { cluster: random_id(), timeline: random_id(), ..role }).await;
        Some(self.role()).filter(|role| role.generation > 0).map_or(outcome, Ok)
    }

    /// Replaces the role of `next.generation` by `next`, and returns that with its own generation.
    pub(crate) async fn set_role(&self, next: Role) -> Result<Role> {
        let (default, before) = (self.keyspaces().default_store(), self.role().phase);
        let next = Role { generation: next.generation + 1, ..next };
        let command =
            MirrorCommand::SetRole(StoredRole { generation: next.generation, bytes: next.to_bytes() });
        default.propose_mirror(&command, default.version(), self.timeout()).await.map_err(unavailable)?;
        // A later generation does not tell whose change came before it.
        if self.role() != next {
            return Err(ApiError::unavailable(
                "the cluster's role has changed meanwhile; see `althing mirror status`",
            ));
        }
        if next.phase != before {
            tracing::info!(from = %before, to = %next.phase, peer = next.peer.join(","), "the cluster's role has changed");
        }
        Ok(next)
    }
}
