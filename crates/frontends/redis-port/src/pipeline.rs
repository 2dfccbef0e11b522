//! The commands that a connection has received and not yet run, and an open transaction.

use std::collections::HashMap;

use budget::memory::Reservation;
use bytes::Bytes;
use redis_machine::{Commands, Route, ScriptReads, Spec, flag};
use redis_store::Mode;

/// A batch is sent off when it reaches this size, even if more commands have arrived.
const BATCH_BYTES_MAX: usize = 1 << 20;

sim_hooks::knob! {
    /// Likewise at this number of steps.
    const BATCH_STEPS_MAX: usize = 4_096, simulated: 2..=16;
}

/// A command, or a whole transaction, that gets one reply from the machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Step {
    pub(crate) spec: &'static Spec,
    /// The client does not get the reply.
    pub(crate) is_muted: bool,
    /// Its size as it was sent.
    pub(crate) bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    pub(crate) commands: Commands,
    pub(crate) steps: Vec<Step>,
    /// Replies that the front-end gave meanwhile, and invalidations, each with the number of steps before it.
    pub(crate) interjections: Vec<(usize, Vec<u8>)>,
    /// The commands of a transaction that the front-end must run. Such a transaction is the last step.
    pub(crate) deferred: Commands,
    /// The commands of all its transactions, in order. Each transaction ends with its `EXEC`.
    pub(crate) queued: Vec<Step>,
    /// `None` while no command has a key.
    pub(crate) shard: Option<usize>,
    pub(crate) watches: u32,
    /// Only for a client with `CLIENT TRACKING`.
    pub(crate) tracked: Option<Box<TrackedKeys>>,
    /// The last step is a subscription.
    pub(crate) has_subscriptions: bool,
    has_read_only_script: bool,
    /// By the names of its commands. It may still turn out to change nothing.
    needs_log: bool,
    /// It is known to write, so it is not tried as a read.
    pub(crate) is_known_to_write: bool,
    /// After `CLIENT REPLY OFF` or `SKIP`.
    has_muted_write: bool,
    /// Whether anything is read that a write could have changed, as opposed to `PING`.
    needs_barrier: bool,
    /// How the next command is handled depends on the outcome, so only `lookahead` may add any.
    pub(crate) is_sealed: bool,
    /// The command of the last step, if the checks that it has passed hold for the same command with any other arguments.
    pub(crate) repeatable: Option<&'static Spec>,
    /// For its large commands and its transactions.
    pub(crate) memory: Reservation,
}

/// How a tracking client's pipeline uses keys. Steps are counted from 1.
#[derive(Debug, Default)]
pub(crate) struct TrackedKeys {
    /// The last step that may write each key.
    pub(crate) written: HashMap<Bytes, usize>,
    /// The last step with reads that are registered only after the batch: those of a script, and `read_after_write`.
    pub(crate) last_late_read: Option<usize>,
    /// The keys that a transaction may write and then reads. The write would end an earlier registration.
    pub(crate) read_after_write: ScriptReads,
    /// The first script that may write, and the first after each later tracked read. A script can write keys that it does not name.
    pub(crate) writing_scripts: Vec<usize>,
    /// No command has made a tracked read since the last of `writing_scripts`.
    pub(crate) is_after_script: bool,
    /// The last step has a write without keys, such as `FLUSHALL`.
    pub(crate) writes_all: bool,
    /// The last step is a `FLUSHALL` or `FLUSHDB` that Redis answers only after its invalidation.
    pub(crate) ends_with_flush: bool,
    /// The last step is a tracked read that may block.
    pub(crate) ends_with_wait: bool,
}

impl Pipeline {
    pub(crate) fn add_step(&mut self, step: Step) {
        let is_read_only_script = is_read_only_script(step.spec);
        self.has_read_only_script |= is_read_only_script;
        self.has_subscriptions = is_subscription(step.spec);
        self.needs_log |= step.spec.route() != Route::Read && !is_read_only_script;
        self.has_muted_write |= step.is_muted && may_write(step.spec);
        self.needs_barrier |= step.spec.group != "connection";
        self.is_sealed |= step.spec.has(flag::BLOCKING | flag::ADMIN) || step.spec.name == "watch";
        self.repeat_step(step);
    }

    /// Adds a step whose command is that of the last one.
    #[inline]
    pub(crate) fn repeat_step(&mut self, step: Step) {
        self.is_sealed |=
            self.commands.size() >= BATCH_BYTES_MAX || self.steps.len() >= BATCH_STEPS_MAX.get();
        self.steps.push(step);
    }

    /// Whether it must be run before the command `name` is looked at.
    ///
    /// Subscriptions share a batch only with each other, since they decide which commands are allowed, and in a cluster go to all shards.
    /// A message that the connection has published itself must also reach it before a later `UNSUBSCRIBE` is confirmed.
    /// Read-only scripts share none with writes, which would take them into the log.
    #[inline]
    pub(crate) fn must_end_before(&self, name: &[u8]) -> bool {
        let may_matter = self.has_subscriptions
            || self.has_read_only_script
            || (name.len() >= "eval_ro".len() && !self.steps.is_empty());
        let Some(next) = may_matter.then(|| redis_machine::table().named(name)) else { return false };
        match next {
            Some(next) if is_subscription(next) => !self.has_subscriptions,
            _ if self.has_subscriptions => true,
            Some(next) if is_read_only_script(next) => self.needs_log,
            next => self.has_read_only_script && next.is_some_and(|next| next.route() != Route::Read),
        }
    }

    /// Whether it may write, and is still to be tried as a read.
    pub(crate) fn needs_trial(&self) -> bool {
        self.needs_log && !self.is_known_to_write
    }

    /// Whether it must run even if its client has closed the connection: that client cannot give up on a reply that it did not ask for.
    pub(crate) fn has_muted_write(&self) -> bool {
        self.has_muted_write
    }

    /// Whether it logs more than changes of its own connection, such as subscriptions.
    pub(crate) fn logs_write(&self) -> bool {
        self.needs_log && self.steps.iter().any(|step| may_write(step.spec))
    }

    pub(crate) fn mode(&self) -> Mode {
        match (self.needs_log, self.needs_barrier) {
            (true, _) => Mode::Log,
            (false, true) => Mode::ReadByReference,
            (false, false) => Mode::Unordered,
        }
    }

    /// Empties it, and keeps its buffers unless they are large.
    pub(crate) fn clear(&mut self) {
        let mut commands = std::mem::take(&mut self.commands);
        let mut steps = std::mem::take(&mut self.steps);
        if commands.size() > BATCH_BYTES_MAX / 16 {
            commands = Commands::default();
        }
        commands.clear();
        steps.clear();
        *self = Pipeline { commands, steps, ..Pipeline::default() };
    }
}

/// Whether a command can change anything but its own connection. `EXEC` can, by what is queued.
pub(crate) fn may_write(spec: &Spec) -> bool {
    if spec.has(flag::ADMIN) {
        return !spec.name.ends_with("|get") && !spec.name.ends_with("|list");
    }
    // Scripts and `PUBLISH` go through the log without being flagged as writes.
    let is_harmless = || {
        spec.has(flag::READ) || is_subscription(spec) || matches!(spec.group, "connection" | "transactions")
    };
    spec.has(flag::WRITE) || spec.name == "exec" || (spec.route() == Route::Log && !is_harmless())
}

fn is_read_only_script(spec: &Spec) -> bool {
    spec.has(flag::READ) && spec.route() == Route::Log && spec.group == "scripting"
}

pub(crate) fn is_subscription(spec: &Spec) -> bool {
    spec.name.ends_with("subscribe")
}

/// What was queued since `MULTI`.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) commands: Commands,
    pub(crate) specs: Vec<&'static Spec>,
    /// The size of each as it was sent.
    pub(crate) sizes: Vec<usize>,
    pub(crate) deferred: Commands,
    /// With shards, the slot of its keys.
    pub(crate) slot: Option<usize>,
    /// A command was refused, so `EXEC` will be.
    pub(crate) has_failed: bool,
    /// For all that it will take, up to its reply.
    pub(crate) memory: Reservation,
}
