//! What a shard knows of its fallback: the Redis server that follows it, so that the application can go back there.
//!
//! ```text
//!   takes writes ──Fence──▶ read-only for a while ──Seal──▶ read-only
//!        ▲──── Release, or the time runs out ──┘               │
//!        └──────────────────── Release, Remove ────────────────┘
//! ```
//!
//! Invariant `UnbrokenFence`: a `Seal` succeeds only if no client has written since its `Fence`. So a fallback that has caught up between
//! the two has every acknowledged write.

use std::fmt;
use std::sync::Arc;

use state_machine::Feature;

use crate::blocking::requeue_waiters;
use crate::context::Context;
use crate::error::{self, Error};
use crate::follow::Position;
use crate::replication::FollowerLimits;
use crate::state::State;

/// Begins the address that a fallback announces in `REPLCONF`. It is not known by its real address, which NAT may change.
pub const NAME_PREFIX: &str = "althing-fallback-";

pub(crate) const READ_ONLY: Error =
    Error::fixed("READONLY `althing fallback switch` has fenced this keyspace; write to its fallback server");

/// The replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Where the sources' streams stood when the last import finished.
    pub imported: Vec<Position>,
    /// The fallback.
    pub server: Option<Registration>,
    /// The last fence, which may have run out.
    fence: Option<Fence>,
}

/// A fallback server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// What it announces, beginning with [`NAME_PREFIX`].
    pub name: String,
    /// `HOST:PORT`, as the operator has named it.
    pub address: String,
    /// Such as `Redis 7.0.15`.
    pub version: String,
    /// What it cannot hold.
    pub limits: FollowerLimits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fence {
    id: u64,
    /// `None` once it is sealed.
    until_ms: Option<i64>,
}

/// A change of the [`Record`]. Each can be repeated, and needs `Feature::RedisFallback`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Changes nothing.
    Inspect,
    /// Sets or replaces the fallback.
    Register(Registration),
    /// Forgets the fallback, and ends any fence.
    Remove,
    /// Refuses writes for a while. It replaces a fence that is not sealed.
    Fence {
        /// Random.
        id: u64,
        /// For how long.
        duration_ms: u32,
    },
    /// Makes the fence with this id last.
    Seal(u64),
    /// Ends the fence with this id.
    Release(u64),
}

/// The answer to a [`Step`].
#[derive(Clone, Debug)]
pub struct Report {
    /// After the step.
    pub record: Record,
    /// Why it was refused.
    pub error: Option<String>,
}

/// What one member's port knows of the fallback.
#[derive(Clone, Debug)]
pub struct PortReport {
    /// The port's advertised host.
    pub host: String,
    /// Its number.
    pub port: u16,
    /// The fallback's connection to it.
    pub link: LinkState,
}

/// How well a fallback follows, from worst to best.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkState {
    /// It is not connected.
    Absent,
    /// It is refused, for this reason.
    CutOff(String),
    /// It has not confirmed the latest writes in time.
    Behind,
    /// It is loading a snapshot.
    Copying,
    /// It has confirmed every write that was acknowledged before the question.
    Current,
}

types::wire_fields! {
    Record { imported, server, fence }
    Registration { name, address, version, limits }
    Fence { id, until_ms }
    Report { record, error }
    PortReport { host, port, link }
}

impl Record {
    /// Whether the shard is read-only until an operator says otherwise.
    pub fn is_sealed(&self) -> bool {
        self.fence.is_some_and(|fence| fence.until_ms.is_none())
    }
}

impl State {
    #[inline]
    pub(crate) fn is_fenced(&self) -> bool {
        self.fallback.fence.is_some_and(|fence| fence.until_ms.is_none_or(|ms| self.now_ms < ms))
    }
}

impl LinkState {
    /// The best that any port reports.
    pub fn among(ports: &[PortReport]) -> LinkState {
        ports.iter().map(|port| &port.link).max().cloned().unwrap_or(LinkState::Absent)
    }
}

pub(crate) fn apply(cx: &mut Context<'_>, step: &Step) -> Report {
    let error = change(cx, step).err().map(|error| error.0.into_owned());
    Report { record: Record::clone(&cx.state.fallback), error }
}

fn change(cx: &mut Context<'_>, step: &Step) -> error::Result {
    if !cx.at.has(Feature::RedisFallback) {
        return Err(Error::fixed("a shard has not been upgraded yet"));
    }
    if cx.state.following.is_some() {
        return Err(Error::fixed(
            "the keyspace follows another server until `althing import --follow` finishes",
        ));
    }
    let is_fenced = cx.state.is_fenced();
    let record = Arc::make_mut(&mut cx.state.fallback);
    let fence_id = record.fence.map(|fence| fence.id);
    match step {
        Step::Inspect => {}
        Step::Register(_) if is_fenced => return Err(READ_ONLY),
        Step::Register(server) => record.server = Some(server.clone()),
        Step::Remove => (record.server, record.fence) = (None, None),
        // UnbrokenFence: a repeated step must not renew a fence that has ended.
        Step::Fence { id, .. } if record.is_sealed() || fence_id == Some(*id) => {}
        Step::Fence { id, duration_ms } => {
            let until_ms = Some(cx.state.now_ms.saturating_add((*duration_ms).into()));
            record.fence = Some(Fence { id: *id, until_ms });
        }
        Step::Seal(id) if record.is_sealed() || (is_fenced && fence_id == Some(*id)) => {
            record.fence = Some(Fence { id: *id, until_ms: None });
            // Nothing will come for blocked consumers. They repeat their commands, and so learn of the fence.
            for origin in Vec::from_iter(cx.state.clients.origins.keys().copied()) {
                requeue_waiters(cx, origin);
            }
        }
        Step::Seal(_) => return Err(Error::fixed("the fence has ended before the switch was complete")),
        Step::Release(id) if fence_id == Some(*id) => {
            record.fence = Some(Fence { id: *id, until_ms: Some(i64::MIN) })
        }
        Step::Release(_) => {}
    }
    Ok(())
}

/// Completes a sentence that begins with the server.
impl fmt::Display for LinkState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinkState::Absent => f.write_str("is not connected"),
            LinkState::CutOff(reason) => write!(f, "is cut off: {reason}"),
            LinkState::Behind => f.write_str("has not confirmed the latest writes"),
            LinkState::Copying => f.write_str("is loading a snapshot"),
            LinkState::Current => f.write_str("is current"),
        }
    }
}

types::wire_enum!(Step as "step of a fallback" {
    0 => Inspect,
    1 => Register(server),
    2 => Remove,
    3 => Fence { id, duration_ms },
    4 => Seal(id),
    5 => Release(id),
});

types::wire_enum!(LinkState as "state of a fallback" {
    0 => Absent,
    1 => CutOff(reason),
    2 => Behind,
    3 => Copying,
    4 => Current,
});
