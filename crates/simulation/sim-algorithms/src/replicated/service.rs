//! The traits that a scenario implements to run on a replicated group: its protocol, its machine, its clients and its checks.

use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Config, Consensus, MemoryDisk, Protocol};
use event_schema::Details;
use sim_kernel::Violation;
use state_machine::{Applier, LeaderTimers, StateMachine};
use types::{NodeId, Now, Time, WallTime};

use super::checks::Checks;
use super::replica::Replica;
use super::state::Applied;
use crate::environment::{Environment, Scheduled, Traced};
use crate::{Options, Statistics};

/// One node's simulated front-end and its clients. A crash discards it.
pub(crate) trait Service: Default {
    type Core: Consensus<Config = Config>;
    type Machine: StateMachine;
    type Timers: LeaderTimers<Self::Machine> + Default;
    /// The messages that the services of different nodes exchange.
    type Message: Clone + Debug;
    /// The clients' histories and the checks on them. All nodes share it.
    type Oracle: Oracle;

    /// The least time during which faults occur.
    const FAULT_PHASE: Duration;
    /// The bound on clock drift for lease reads, or `None` to disable them.
    const LEASE_DRIFT_PPM: Option<u64>;

    /// Returns an empty machine.
    fn machine(options: &Options) -> Applier<Self::Machine>;

    /// Puts an encoded command into a few words, for the trace.
    fn describe(command: Bytes) -> Option<String>;

    /// Takes a request of the schedule.
    fn request(&mut self, _: &mut Replica<Self>, _: &mut Context<'_, Self>, _: Scheduled) {}

    /// Called at boot, and for each [`Timer::Client`] that it sets.
    fn run_clients(&mut self, replica: &mut Replica<Self>, cx: &mut Context<'_, Self>);

    /// Handles a message from the service of another node.
    fn receive(
        &mut self,
        replica: &mut Replica<Self>,
        cx: &mut Context<'_, Self>,
        from: NodeId,
        message: Self::Message,
    );

    /// For a planted bug: the timestamp that replaces an entry's own.
    fn wrong_time(_: &Context<'_, Self>) -> Option<WallTime> {
        None
    }

    /// Called after each entry is applied.
    fn applied(
        &mut self,
        replica: &mut Replica<Self>,
        cx: &mut Context<'_, Self>,
        entry: &Applied<Self::Machine>,
    );

    /// Called after the core's flush, before its output is sent.
    fn flushed(&mut self, _: &Replica<Self>, _: &Context<'_, Self>) {}

    /// Called when a submitted write is applied here, when a read may be served, or when either has failed. A failed write may still
    /// take effect.
    fn completed(
        &mut self,
        replica: &mut Replica<Self>,
        cx: &mut Context<'_, Self>,
        ticket: u64,
        has_succeeded: bool,
    );

    /// Checks the state of a replica after all have reached the same slot.
    fn check_final_state(machine: &Self::Machine, oracle: &mut Self::Oracle, checks: &mut Checks);
}

/// The clients' history, as the checks at the end of a run use it.
pub(crate) trait Oracle: Default {
    /// How many requests the clients have sent.
    fn requests(&self) -> usize;

    /// Whether a write from request number `first` on was answered.
    fn has_answered_write(&self, first: usize) -> bool;

    /// Stops the clients from sending further requests.
    fn close(&mut self);

    /// Describes an effect that must still occur after the clients have stopped, if there is one.
    fn unfinished(&self) -> Option<String> {
        None
    }

    /// Checks the whole history, and adds its counts to `statistics`.
    fn finish(&self, statistics: &mut Statistics) -> Result<(), Violation>;
}

/// The simulation's state that a node can use during one step.
pub(crate) struct Context<'a, S: Service> {
    pub id: NodeId,
    pub now: Now,
    pub env: &'a mut Environment<MessageOf<S>, Timer>,
    pub options: &'a Options,
    pub oracle: &'a mut S::Oracle,
    pub checks: &'a mut Checks,
    pub(super) disk: &'a mut Disk<S::Core>,
}

/// What a node keeps across a crash. Unsynced writes are queued in its [`Replica`], so a crash discards them.
pub(super) struct Disk<C: Consensus> {
    pub log: MemoryDisk<C>,
    /// The chunks of the latest checkpoint.
    pub checkpoint: Vec<Bytes>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    /// A deadline by the node's own clock.
    Wake(Time),
    /// The disk completes its queued jobs.
    Disk,
    /// The state machine handles its queued events.
    Apply,
    /// The service runs its clients.
    Client,
}

pub(crate) type MessageOf<S> = Message<<<S as Service>::Core as Protocol>::Message, <S as Service>::Message>;

#[derive(Clone, Debug)]
pub(crate) enum Message<C, S> {
    Core(C),
    Service(S),
}

impl<C: Clone + Debug, S: Clone + Debug> Traced for Message<C, S> {
    /// The name of its innermost variant.
    fn details(&self) -> Details {
        let text = format!("{self:?}");
        let path = text.split([' ', '{']).next().unwrap_or_default();
        Details::named(path.trim_end_matches(')').rsplit('(').next().unwrap_or_default().to_owned())
    }
}
