//! Runs the machine on a node, and passes its events on.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use budget::memory::Buffer;
use bytes::Bytes;
use node::{Binding, Extent, Source};
use redis_machine::args::is;
use redis_machine::memcached::{Action, Operation};
use redis_machine::{
    Cursor, Event, HoldStatus, Machine, Outcome, Refusal, Request, Spec, Timers, flag, table,
};
use state_machine::{Content, Fatal, LeaderTimers, Output};
use types::sync::lock;
use types::{Epoch, Time, Wire};
use write_queue::Effect;

use crate::freeing::free_in_background;
use crate::outcomes::Outcomes;
use crate::shard::{long_script, unix_ms};

/// Hears what a shard's replica does. It is called by the thread that applies entries, and must not block.
pub trait Listener: Send + Sync {
    /// Events in log order, before the replies to the requests that caused them.
    fn on_events(&self, shard: usize, events: &[Event]);

    /// Events were missed: a checkpoint replaced the state, or another replica is used from now on.
    fn on_gap(&self, shard: usize);
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Listeners {
    of_events: Arc<Mutex<Vec<Weak<dyn Listener>>>>,
    pub(crate) of_outcomes: Outcomes,
}

impl Listeners {
    pub(crate) fn add(&self, listener: Weak<dyn Listener>) {
        let mut listeners = self.lock();
        listeners.retain(|other| other.strong_count() > 0);
        listeners.push(listener);
    }

    pub(crate) fn each(&self, notify: impl Fn(&dyn Listener)) {
        self.lock().iter().filter_map(Weak::upgrade).for_each(|listener| notify(&*listener));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Weak<dyn Listener>>> {
        lock(&self.of_events)
    }
}

/// A step of cleaning up is followed by a pause as long as itself, and this much more, in which waiting readers get the state.
const CLEANUP_PAUSE: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(crate) struct RedisBinding {
    shard: usize,
    listeners: Listeners,
    cleanup_at: Option<Time>,
    /// The hold as it was last renewed, and when this replica applied that.
    renewal: Option<(HoldStatus, Time)>,
    /// Counts the parts of large requests that wait in the machine.
    parts: Buffer,
}

impl RedisBinding {
    pub(crate) fn new(shard: usize, listeners: Listeners) -> RedisBinding {
        RedisBinding { shard, listeners, ..RedisBinding::default() }
    }
}

/// Whether a copy of all keys would leave the process well within its memory limit.
fn has_room_for_copy() -> bool {
    budget::memory::usage().is_none_or(|usage| usage.keyspace_bytes < usage.limit_bytes / 4)
}

impl Binding for RedisBinding {
    type Machine = Machine;

    // Long reads run on a copy of the state.
    const NEVER_BLOCKS: bool = true;
    const CLIENTS_HAVE_DEADLINES: bool = false;
    const IS_MEMORY_BOUND: bool = true;
    const HAS_SCRIPTS: bool = true;

    fn source(&self) -> Source<Machine> {
        Source::Memory(Machine::default())
    }

    fn timers(&self) -> Box<dyn LeaderTimers<Machine>> {
        Box::new(Timers::default())
    }

    fn extent(machine: &Machine) -> Option<Extent> {
        let reader = machine.as_reader();
        Some(Extent { size_bytes: reader.used_memory(), changes: reader.changes() })
    }

    fn is_importing(machine: &Machine) -> bool {
        machine.is_importing()
    }

    fn is_queued(request: &Request, _: bool) -> bool {
        let Request::Batch(batch) = request else {
            return matches!(request, Request::Memcached(_) | Request::Part(_) | Request::Assembled(_));
        };
        let (mut cursor, mut args) = (batch.commands.cursor(), Vec::new());
        let is_for_operators = |spec: &Spec| spec.has(flag::ADMIN) || spec.name.ends_with("|kill");
        !(cursor.read(&mut args) && table().resolve(&args).is_ok_and(is_for_operators) && cursor.count() == 0)
    }

    /// The first command, and the script that it calls. A lock is renewed with a script of its own, `PEXPIRE` or `touch`.
    fn flow(request: &Request) -> u64 {
        let mut hasher = DefaultHasher::new();
        match request {
            Request::Batch(batch) => {
                let mut cursor = batch.commands.cursor();
                let mut args = Vec::new();
                while cursor.read(&mut args) && args.first().is_some_and(|name| is(name, "multi")) {}
                let name = table().resolve(&args).map_or("", |spec| spec.name);
                let script = args.get(1).filter(|_| matches!(name, "eval" | "evalsha" | "fcall"));
                (name, script).hash(&mut hasher);
            }
            Request::Memcached(batch) => {
                batch.operations.first().map(|it| discriminant(&it.action)).hash(&mut hasher);
            }
            _ => {}
        }
        hasher.finish()
    }

    fn may_hold(request: &Request) -> bool {
        long_script::has_script(request)
    }

    #[inline]
    fn hold_effect(outcome: &Outcome) -> Effect {
        match outcome.refusal {
            Some(Refusal::Held) => Effect::TurnedAway,
            Some(Refusal::LongScript(_)) => Effect::TookHold,
            _ => Effect::Ran,
        }
    }

    /// Writes wait until they would get `BUSY`, or would end a hold that has lapsed. The lease counts from when a renewal was applied
    /// here: after one that was slow to apply, its replica has had no chance to send the next.
    fn hold(&mut self, machine: &Machine, now: Time) -> Option<(u64, Time)> {
        let hold = machine.as_reader().lock().hold()?;
        self.renewal.take_if(|(renewed, _)| *renewed != hold);
        let (_, renewed_at) = *self.renewal.get_or_insert((hold, now));
        let busy_in = Duration::from_millis(hold.busy_ms.saturating_sub(unix_ms()).max(0).unsigned_abs());
        Some((hold.id, (now + busy_in).min(renewed_at + long_script::LEASE)))
    }

    fn before_apply(&mut self, machine: &mut Machine) {
        // Several batches may follow each other without maintenance, and each would free what the last one has removed.
        free_in_background(machine.take_garbage());
    }

    fn committed(&mut self, _: &Machine, entries: &[(Epoch, Content)], output: &mut Output<Machine>) {
        self.listeners.of_outcomes.note_applied(entries, output);
        if !output.changes.is_empty() {
            self.listeners.each(|listener| listener.on_events(self.shard, &output.changes));
        }
    }

    fn restored(&mut self, _: &Machine) {
        self.listeners.each(|listener| listener.on_gap(self.shard));
    }

    fn maintenance_due(&self, _: &Machine) -> Option<Time> {
        self.cleanup_at
    }

    fn maintain(&mut self, machine: &mut Machine, now: Time) -> Result<(), Fatal> {
        self.parts.set(machine.as_reader().buffered_part_bytes() as usize);
        let mut took = Duration::ZERO;
        if self.cleanup_at.take_if(|due| *due <= now).is_some() {
            let started = Instant::now();
            machine.clean_up(has_room_for_copy());
            took = started.elapsed();
        }
        free_in_background(machine.take_garbage());
        if machine.needs_cleanup() {
            self.cleanup_at.get_or_insert(now + (took * 2 + CLEANUP_PAUSE));
        }
        Ok(())
    }

    fn cost(request: &Request) -> Option<usize> {
        match request {
            Request::Batch(batch) => cost_of(batch.commands.cursor()),
            Request::Memcached(batch) => {
                let has_one_key =
                    |it: &Operation| !matches!(it.action, Action::Flush(_) | Action::LimitMemory(_));
                batch.operations.iter().all(has_one_key).then_some(batch.operations.len())
            }
            // An idle worker sends one each time that its wait runs out.
            Request::Unblock(_) => Some(1),
            _ => None,
        }
    }

    fn encoded_cost(body: Bytes) -> Option<usize> {
        if let Some(commands) = Request::peek_commands(&body) {
            return cost_of(commands);
        }
        Self::cost(Request::from_bytes(body).as_ref().ok()?)
    }
}

fn cost_of(mut commands: Cursor<'_>) -> Option<usize> {
    let mut lookups = 0;
    while let Some((name, count)) = commands.skip_counted() {
        // `SET` is always quick, and common enough to be spared the lookup.
        if !is(name, "set") {
            table().named(name).filter(|spec| is_quick(spec, count))?;
        }
        lookups += count.div_ceil(4);
    }
    Some(lookups)
}

/// Whether the work of a command other than `SET` is bounded by its number of arguments, which includes its name.
fn is_quick(spec: &Spec, arguments: usize) -> bool {
    match spec.name {
        // Redis calls these fast, although a count or a threshold may name millions of elements.
        "lpop" | "rpop" | "spop" | "zpopmin" | "zpopmax" => arguments == 2,
        "xautoclaim" => false,
        // Redis calls these slow. Here they find an element through a tree, share what they copy, and leave large values to another
        // thread. The commands of a transaction are judged one by one.
        "del" | "rename" | "copy" | "setex" | "psetex" | "mset" | "msetnx" | "geoadd" | "exec" | "lset"
        | "lmove" | "rpoplpush" | "blpop" | "brpop" | "blmove" | "brpoplpush" | "bzpopmin" | "bzpopmax" => {
            true
        }
        _ => spec.has(flag::FAST),
    }
}

#[cfg(test)]
mod tests {
    use redis_machine::Batch;

    use super::*;

    fn cost(commands: &[&str]) -> Option<usize> {
        let mut batch = Batch::default();
        for command in commands {
            batch.commands.push(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        let request = Request::Batch(Batch {
            db: 1,
            is_resp3: true,
            watches: u32::MAX,
            quota_bytes: u64::MAX,
            ..batch
        });
        let body = request.to_bytes();
        assert_eq!(Request::peek_commands(&body).map(Cursor::count), Some(commands.len()));
        let cost = RedisBinding::encoded_cost(body);
        assert_eq!(cost, RedisBinding::cost(&request));
        cost
    }

    #[test]
    fn only_commands_with_bounded_work_are_applied_inline() {
        assert_eq!(cost(&["SET key value", "lpop list", "incr counter"]), Some(3));
        assert_eq!(cost(&["multi", "del key", "lmove a b left right", "exec"]), Some(5));
        for slow in [
            "lrem list 0 x",
            "setrange key 500000000 x",
            "lpop list 100000",
            "spop set 100000",
            "flushall",
            "sort list",
            "eval script 0",
        ] {
            assert_eq!(cost(&["set key value", slow]), None, "{slow}");
        }
    }
}
