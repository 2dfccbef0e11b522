//! The state of one connection.

use std::sync::Arc;
use std::time::Duration;

use redis_machine::{Batch, ClientId, Commands, Error, Output, Result, Spec};
use serving::Peer;
use serving::lifecycle::{RoundTime, RoundTimer};
use tokio::sync::watch;

use crate::access::Login;
use crate::chunks::Chunks;
use crate::client::{Client, LastCommand};
use crate::followers::{self, Capabilities};
use crate::hub::Hub;
use crate::lookahead::Taken;
use crate::meter::{Call, Ending};
use crate::pipeline::{Pipeline, Transaction};
use crate::pop_in_doubt::PopsInDoubt;
use crate::recording::Wait;
use crate::sentinel::Subscriptions;
use crate::shards::Shards;
use crate::unsent_pop::UnsentPop;

/// Between two attempts to send a blocked command whose slot is moving. Each is a write to the log.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

/// `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    On,
    Off,
    SkipNext,
}

/// Where a blocked command waits.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WaitPlace {
    /// In the machine of this shard.
    Shard(usize),
    /// In the connection, because its slot is moving and no shard takes it, or because its client may be about to leave.
    Connection { since: tokio::time::Instant, retry_at: tokio::time::Instant },
}

impl WaitPlace {
    /// The place after an attempt that no shard took. The pause grows with the time that the slot has been moving.
    pub(crate) fn deferred(self) -> WaitPlace {
        let now = tokio::time::Instant::now();
        let since = match self {
            WaitPlace::Shard(_) => now,
            WaitPlace::Connection { since, .. } => since,
        };
        let pause = ((now - since) / 2).clamp(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        WaitPlace::Connection { since, retry_at: now + pause }
    }
}

/// A command that waits for a key.
#[derive(Debug)]
pub(crate) struct Blocked {
    pub(crate) place: WaitPlace,
    pub(crate) command: Commands,
    pub(crate) spec: &'static Spec,
    pub(crate) deadline: Option<tokio::time::Instant>,
    pub(crate) is_muted: bool,
    /// It is a read whose keys the client tracks.
    pub(crate) is_tracked: bool,
}

impl Blocked {
    /// The shard that remembers it.
    pub(crate) fn shard(&self) -> Option<usize> {
        match self.place {
            WaitPlace::Shard(shard) => Some(shard),
            WaitPlace::Connection { .. } => None,
        }
    }

    /// When it times out or is to be sent again, whichever comes first.
    pub(crate) fn wake_time(&self) -> Option<tokio::time::Instant> {
        match self.place {
            WaitPlace::Shard(_) => self.deadline,
            WaitPlace::Connection { retry_at, .. } => Some(self.deadline.unwrap_or(retry_at).min(retry_at)),
        }
    }
}

/// The `WATCH` commands that are in force.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watches {
    pub(crate) count: u32,
    /// The shard that remembers them.
    pub(crate) shard: usize,
    /// In a cluster, the slot of the first.
    pub(crate) slot: Option<usize>,
}

impl Watches {
    /// A count that no shard remembers, so that `EXEC` fails: a watched key has moved.
    pub(crate) const LOST: u32 = u32::MAX;
}

/// Which reads are tracked for the client's cache.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadTracking {
    /// `CLIENT TRACKING ON`, in any mode.
    pub(crate) is_on: bool,
    /// `BCAST`: it tracks prefixes instead of the keys that it reads.
    pub(crate) is_broadcast: bool,
    pub(crate) by_default: bool,
    /// `CLIENT CACHING`, for the next command or transaction.
    pub(crate) next: Option<bool>,
    /// `NOLOOP`. A shard must then know which writes are this client's.
    pub(crate) ignores_own_writes: bool,
}

/// The fields of a profile that follow from the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Published {
    db: u8,
    is_resp3: bool,
    is_blocked: bool,
    has_timeout: bool,
    is_watching: bool,
    subscriptions: [usize; 3],
    queued: Option<usize>,
}

pub(crate) struct Session {
    pub(crate) hub: Arc<Hub>,
    /// Every number of a shard below refers to these.
    pub(crate) shards: Arc<Shards>,
    pub(crate) shard_changes: watch::Receiver<Arc<Shards>>,
    pub(crate) client: Arc<Client>,
    pub(crate) login: Login,
    /// Replies that have not been sent.
    pub(crate) out: Output,
    /// Replies that come before `out`.
    pub(crate) chunks: Chunks,
    /// At most so many of the unsent bytes are pushes, which the client has not asked for one by one.
    pub(crate) pushed_bytes: usize,
    pub(crate) db: u8,
    pub(crate) pipeline: Pipeline,
    /// One for each of the last steps of a sealed pipeline.
    pub(crate) taken_ahead: Vec<Taken>,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) blocked: Option<Blocked>,
    pub(crate) unsent_pop: Option<UnsentPop>,
    pub(crate) pops_in_doubt: PopsInDoubt,
    pub(crate) watches: Option<Watches>,
    pub(crate) subscriptions: [usize; 3],
    /// Only on Sentinel's port, whose subscriptions no shard knows of.
    pub(crate) sentinel: Option<Box<Subscriptions>>,
    pub(crate) tracking: ReadTracking,
    pub(crate) reply_mode: ReplyMode,
    /// Whether the current command's reply is withheld.
    pub(crate) is_muted: bool,
    /// `READONLY`: reads of any shard are answered here, without redirection.
    pub(crate) reads_any_shard: bool,
    /// `CLIENT NO-TOUCH`: its reads do not count for eviction.
    pub(crate) skips_touch: bool,
    pub(crate) capabilities: Capabilities,
    /// The connection serves a follower from here on.
    pub(crate) follower: Option<Box<followers::Start>>,
    /// An RDB file is sent before the connection is closed.
    pub(crate) is_downloading: bool,
    pub(crate) last_command: LastCommand,
    /// The last command that its name alone has identified.
    pub(crate) recent_spec: Option<&'static Spec>,
    /// The connection's latest reading of the clock, which is always later than its input. Reads are answered as of then, and the time of
    /// the next command counts from then.
    pub(crate) round: RoundTime,
    pub(crate) timer: RoundTimer,
    /// The blocked command, until it is recorded.
    pub(crate) wait: Option<Wait>,
    /// The client's name, or else its user, for the records of its commands.
    pub(crate) recorded_name: String,
    /// What the client's profile says. `None` if that is not known.
    pub(crate) published: Option<Published>,
    /// For reads that pick at random.
    seed: u64,
    /// Nothing more is run, and the connection is closed once `out` is sent.
    pub(crate) is_closing: bool,
    /// A batch's outcome is unknown, or a watched key has moved, so the machine may remember more of this client than the fields above say.
    pub(crate) is_in_doubt: bool,
    /// The client has left during a pause of this member, so its writes run only if they are muted.
    pub(crate) has_left: bool,
    /// A write got no reply because the client had left. Any later reply would be taken for that write's.
    pub(crate) has_dropped_write: bool,
}

impl Session {
    pub(crate) fn new(hub: Arc<Hub>, client: Arc<Client>, peer: Peer) -> Session {
        let login = Login::new(&hub, peer);
        client.profile().user = login.user();
        let mut shard_changes = hub.shards.subscribe();
        let shards = shard_changes.borrow_and_update().clone();
        let seed = hub.next_seed().rotate_left(32);
        let mut session = Session {
            hub,
            shards,
            shard_changes,
            client,
            login,
            out: Output::new(false),
            chunks: Chunks::default(),
            pushed_bytes: 0,
            db: 0,
            pipeline: Pipeline::default(),
            taken_ahead: Vec::new(),
            transaction: None,
            blocked: None,
            unsent_pop: None,
            pops_in_doubt: PopsInDoubt::default(),
            watches: None,
            subscriptions: [0; 3],
            sentinel: None,
            tracking: ReadTracking::default(),
            reply_mode: ReplyMode::On,
            is_muted: false,
            reads_any_shard: false,
            skips_touch: false,
            capabilities: Capabilities::default(),
            follower: None,
            is_downloading: false,
            last_command: LastCommand::default(),
            recent_spec: None,
            round: RoundTime::now(),
            timer: RoundTimer::default(),
            wait: None,
            recorded_name: String::new(),
            published: None,
            seed,
            is_closing: false,
            is_in_doubt: false,
            has_left: false,
            has_dropped_write: false,
        };
        session.refresh_recorded_name();
        session
    }

    /// A number that differs from call to call.
    pub(crate) fn next_seed(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(1);
        self.seed
    }

    pub(crate) fn id(&self) -> ClientId {
        ClientId { origin: self.hub.origin, number: self.client.id }
    }

    /// The kind of server that the client is told it talks to.
    pub(crate) fn mode(&self) -> &'static str {
        match self.sentinel {
            Some(_) => "sentinel",
            None if self.shards.is_cluster() => "cluster",
            None => "standalone",
        }
    }

    #[inline]
    pub(crate) fn has_newer_layout(&self) -> bool {
        self.shard_changes.has_changed().unwrap_or(false)
    }

    pub(crate) fn is_subscriber(&self) -> bool {
        self.subscriptions != [0; 3]
    }

    /// Whether the client gets data without sending another command.
    pub(crate) fn has_standing_request(&self) -> bool {
        self.tracking.is_on
            || self.is_subscriber()
            || self.sentinel.as_ref().is_some_and(|own| own.counts() != [0; 3])
            || self.blocked.is_some()
            || self.client.profile().is_monitor
    }

    /// A batch of `commands` on this client's behalf. The replica that takes it fills in the quota.
    pub(crate) fn batch(&self, shard: usize, commands: Commands) -> Batch {
        Batch {
            client: self.id(),
            db: self.db,
            is_resp3: self.out.is_resp3,
            rights: self.login.rights().cloned(),
            watches: self.pipeline.watches,
            shard: self.shards.layout.position(shard),
            quota_bytes: 0,
            commands,
        }
    }

    /// Answers the current command without the machine. The reply takes its place behind those of the pipeline.
    pub(crate) fn reply(&mut self, write: impl FnOnce(&mut Output) -> Result) {
        let mut out = Output::new(self.out.is_resp3);
        out.reply(write);
        match self.pipeline.steps.len() {
            _ if self.is_muted => {}
            0 => self.out.bytes.append(&mut out.bytes),
            steps => self.pipeline.interjections.push((steps, out.bytes)),
        }
    }

    /// Answers a command that was not run. It spoils an open transaction.
    pub(crate) fn refuse(&mut self, spec: Option<&Spec>, error: Error) {
        self.record(&Call::new(spec, self.last_command.bytes, Ending::Refused(error.0.as_bytes())), None);
        if let Some(transaction) = &mut self.transaction {
            transaction.has_failed = true;
        } else {
            self.tracking.next = None;
        }
        self.reply(|_| Err(error));
    }

    /// Updates what `CLIENT LIST` shows.
    #[inline]
    pub(crate) fn publish_profile(&mut self) {
        self.client.note_activity(self.round, self.last_command);
        let current = Published {
            db: self.db,
            is_resp3: self.out.is_resp3,
            is_blocked: self.blocked.is_some(),
            has_timeout: self.blocked.as_ref().is_some_and(|blocked| blocked.deadline.is_some()),
            is_watching: self.watches.is_some(),
            subscriptions: self.sentinel.as_ref().map_or(self.subscriptions, |own| own.counts()),
            queued: self.transaction.as_ref().map(|transaction| transaction.specs.len()),
        };
        if self.published != Some(current) {
            self.published = Some(current);
            let mut profile = self.client.profile();
            profile.db = current.db;
            profile.is_resp3 = current.is_resp3;
            profile.is_blocked = current.is_blocked;
            profile.has_timeout = current.has_timeout;
            profile.is_watching = current.is_watching;
            profile.subscriptions = current.subscriptions;
            profile.queued = current.queued;
        }
    }
}
