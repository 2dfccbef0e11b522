//! Tests the core thread against a scripted core.

use std::sync::mpsc;
use std::time::Instant;

use consensus::{
    Action, Capabilities, Consensus, Entry, FaultModel, Input, Protocol, Recovered, Status, SubmitterConfig,
    WriteSeq,
};
use consensus_dispatch::ProtocolNumber;
use transport::{Hello, LinkEvents, PeersConfig, Purpose, Roster, UNSIGNED};
use types::{Command, Fingerprinter, NodeId, SessionId, WallTime};

use super::*;
use crate::combining_lock::Worker;
use crate::errors::NodeError;
use crate::inline_apply::tests::{committed, put};
use crate::inputs::ClientInput;
use crate::loan::tests::{Noting, Run};
use crate::loan::{Loan, Place};
use crate::mailbox::{Mailbox, Next, Owner};
use crate::member_file::MemberIdentity;
use crate::merged::{Merged, Withdrawal};
use crate::shared::Clock;
use crate::state_store::StateStore;

/// A core whose epoch is set by its messages. It leads in odd epochs.
#[derive(Clone, Debug, Default)]
struct Scripted {
    epoch: u64,
    /// The end of its log, and what is committed of it.
    last: Slot,
    committed: Slot,
    flushes: usize,
    /// The commands that were proposed to it, each with its epoch at the time.
    proposed: Vec<(u64, Command)>,
}

impl Scripted {
    fn role(&self) -> Role {
        if self.epoch % 2 == 1 { Role::Leader } else { Role::Follower }
    }
}

impl Protocol for Scripted {
    type Config = consensus::Config;
    type Message = u64;
    type Meta = u64;
    type Record = u64;
    type Request = Request;
    type Event = Event;
    type Membership = consensus::Membership;

    fn recover(
        _: consensus::Config,
        _: u64,
        _: Recovered<Scripted>,
        _: Now,
        _: &mut Out<Scripted>,
    ) -> Scripted {
        Scripted::default()
    }

    fn step(&mut self, _: Now, input: Input<Scripted>, out: &mut Out<Scripted>) {
        match input {
            Input::Recv { message, .. } => {
                self.epoch = message;
                let leader = if self.role() == Role::Leader { NodeId(1) } else { NodeId(2) };
                let event =
                    Event::Leadership { role: self.role(), epoch: Epoch::of(message), leader: Some(leader) };
                out.actions.push(Action::Event { event, after: WriteSeq::NONE });
            }
            Input::Request(Request::Propose { commands, .. }) => {
                self.proposed.extend(commands.into_iter().map(|command| (self.epoch, command)));
            }
            _ => {}
        }
    }

    fn flush(&mut self, _: Now, _: &mut Out<Scripted>) {
        self.flushes += 1;
    }

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn digest(&self, _: &mut Fingerprinter) {}

    fn check_invariants(&self) -> Result<(), types::BrokenInvariant> {
        types::ensure_invariant!(self.epoch != BROKEN_EPOCH, ScriptHolds, "epoch {}", self.epoch);
        Ok(())
    }
}

impl Consensus for Scripted {
    const NAME: &'static str = "scripted";

    const CAPABILITIES: Capabilities =
        Capabilities { fault: FaultModel::Crash, reads: &[], reconfigure: &[], extras: &[] };

    fn status(&self) -> Status {
        // Only a test that gives it a log needs a group.
        let members = [NodeId(1), NodeId(2)].into_iter().filter(|_| self.last > Slot::ZERO);
        Status {
            role: self.role(),
            epoch: Epoch::of(self.epoch),
            leader: None,
            first: Slot(1),
            last: self.last,
            durable: Slot(0),
            committed: self.committed,
            applied: Slot(0),
            checkpoint: Slot(0),
            membership: Membership::of(members).into(),
        }
    }

    fn entry(_: &Self::Record) -> Option<Entry> {
        None
    }

    fn needs_flush_after(&self, input: &Input<Scripted>) -> bool {
        !matches!(
            input,
            Input::Request(Request::Applied { .. })
                | Input::Durable { upto: ROUTINE_WRITE }
                | Input::Recv { .. }
        )
    }

    fn is_commit_notice(message: &u64) -> bool {
        *message == NOTICE
    }

    fn credit(&self) -> u64 {
        0
    }

    fn initial_meta(incarnation: u64) -> u64 {
        incarnation
    }

    fn incarnation(&self) -> u64 {
        1
    }

    fn is_bootstrapped(&self) -> bool {
        true
    }
}

struct NoEvents;

impl LinkEvents for NoEvents {
    fn lost(&self, _: NodeId) {}
    fn removed(&self) {}
    fn panicked(&self) {}
}

/// The scripted core leads in this epoch, and fails its check.
const BROKEN_EPOCH: u64 = 13;

/// The scripted core needs no flush after this write.
const ROUTINE_WRITE: WriteSeq = WriteSeq(1);

const NOTICE: u64 = 100;
const ENTRY: u64 = 101;

const REVOKE: &[u8] = b"revoke";

fn at(ms: u64) -> Now {
    Now { mono: Time(ms * 1_000_000), wall: WallTime(0) }
}

/// What the threads of a member without peers share.
pub(crate) fn shared() -> Arc<Shared> {
    let identity = MemberIdentity {
        cluster: 1,
        member: NodeId(1),
        protocol: ProtocolNumber::default(),
        token: String::new(),
        is_initial_member: true,
        is_removed: false,
        known: Membership::default(),
    };
    let status = Scripted::default().status();
    Arc::new(Shared::new(identity, None, Clock::start(), StateStore::Nowhere, None, status))
}

/// The core thread of such a member. The test runs each batch.
fn thread() -> CoreThread<Scripted> {
    thread_with(true, mpsc::channel().0)
}

/// Its machine reports to `runs`.
fn thread_with(never_blocks: bool, runs: mpsc::Sender<Run>) -> CoreThread<Scripted> {
    let (core, shared, inbox) = (Scripted::default(), shared(), Arc::new(Mailbox::new(1, 1)));
    let loan = Loan::new(inbox.clone(), shared.clone());
    let me = Hello {
        purpose: Purpose::Talk(consensus::Lane::Control),
        protocol: ProtocolNumber::default(),
        cluster: 1,
        from: NodeId(1),
        to: NodeId(1),
        incarnation: 1,
        signature: UNSIGNED,
    };
    let roster = Roster::new(NodeId(1), &Membership::default());
    let clock = shared.clock;
    let config = PeersConfig {
        starts: Arc::default(),
        version: Arc::default(),
        me,
        keys: None,
        introduction: Bytes::new(),
        tls: None,
        metrics: Arc::default(),
        clock: Box::new(move || clock.mono()),
    };
    let peers = Arc::new(Peers::new(config, roster, Arc::new(NoEvents)));
    CoreThread::new(CoreStart {
        core,
        out: Out::default(),
        heartbeat_interval: Duration::from_millis(100),
        submitter: Submitter::new(SessionId(1), SubmitterConfig::default()),
        open_round: OpenRound::new(Arc::new(scheduler::Scheduler::start(4).unwrap())),
        outbox: Outbox::new(peers.clone()),
        peers,
        mailboxes: Mailboxes { core: inbox, disk: Arc::new(Mailbox::new(1, 1)), loan: loan.clone() },
        shared,
        publication: None,
        lease_reads: false,
        memory_log: None,
        quiesce_after: None,
        lender: Lender::noting(Noting { runs, gate: Arc::default() }, never_blocks, loan),
    })
}

/// A message that moves the core to this epoch.
fn new_epoch(epoch: u64) -> CoreInput<Scripted> {
    CoreInput::Recv { from: NodeId(2), message: epoch }
}

/// The same message, as a follower's writes.
fn forwarded(epoch: u64) -> CoreInput<Scripted> {
    CoreInput::Forwarded { from: NodeId(2), message: epoch, bytes: 1 }
}

/// The command with which the leader of `epoch` revokes an expired lease.
fn revoke(epoch: u64) -> CoreInput<Scripted> {
    CoreInput::Client(ClientInput::Write {
        body: Bytes::from_static(REVOKE),
        timeout: Duration::from_secs(3),
        reply: WriteReply::Timer(Epoch::of(epoch)),
    })
}

impl CoreThread<Scripted> {
    fn batch(&mut self, ms: u64, inputs: impl IntoIterator<Item = CoreInput<Scripted>>) {
        self.note_pauses(at(ms));
        for input in inputs {
            self.input(at(ms), input);
        }
        self.timers(at(ms));
        self.finish_batch(at(ms));
    }

    /// The epochs in which the revoke was proposed.
    fn revoked_in(&self) -> Vec<u64> {
        let proposed = self.core.proposed.iter();
        proposed.filter(|(_, command)| command.body == REVOKE).map(|(epoch, _)| *epoch).collect()
    }
}

#[test]
fn a_leader_asks_for_what_its_lessor_wants_revoked_until_it_is_done() {
    let mut thread = thread();
    thread.batch(0, [new_epoch(1)]);
    thread.batch(1, [revoke(1)]);
    assert_eq!(thread.revoked_in(), [1]);
    thread.batch(1_000, []);
    assert_eq!(thread.revoked_in(), [1, 1], "no answer: once more");
}

/// A retry could overwrite what the client has since written elsewhere (`NoRetryWithoutClient`).
#[test]
fn a_command_is_attempted_again_only_while_its_client_waits() {
    for (client_waits, attempts) in [(true, &[2, 4, 4][..]), (false, &[2])] {
        let (mut thread, answer) = with_a_waiting_client();
        let _answer = client_waits.then_some(answer);
        thread.batch(11, [new_epoch(4)]);
        thread.batch(1_000, []);
        assert_eq!((&thread.revoked_in()[..], thread.writes()), (attempts, client_waits.into()));
    }
}

/// The port notices that the client has left only after the core has woken and found a new leader (`NoRetryWithoutClient`).
#[test]
fn after_a_pause_a_command_is_attempted_again_only_if_its_client_stays() {
    for (client_stays, attempts) in [(true, &[2, 4][..]), (false, &[2])] {
        let (mut thread, answer) = with_a_waiting_client();
        thread.shared.pauses.set_source(Box::new(|| true));

        thread.run_batch(at(2_000), &mut vec![new_epoch(4)]);
        thread.run_batch(at(2_100), &mut Vec::new());
        assert_eq!(thread.revoked_in(), [2]);
        let _answer = client_stays.then_some(answer);
        thread.run_batch(at(2_300), &mut Vec::new());

        assert_eq!(thread.revoked_in(), attempts);
    }
}

/// Its timeout begins only when the core takes it.
#[test]
fn a_command_that_waited_in_the_inbox_through_a_pause_is_not_proposed_for_a_client_that_has_left() {
    let mut thread = thread();
    thread.batch(0, [new_epoch(1)]);
    thread.shared.pauses.set_source(Box::new(|| true));
    let (reply, answer) = oneshot::channel();
    let reply = WriteReply::Client(reply.into(), None);
    let write =
        ClientInput::Write { body: Bytes::from_static(REVOKE), timeout: Duration::from_secs(3), reply };

    thread.run_batch(at(20_000), &mut vec![CoreInput::Client(write)]);
    drop(answer);
    thread.run_batch(at(20_300), &mut Vec::new());

    assert_eq!((thread.revoked_in().len(), thread.writes()), (0, 0));
}

/// The scripted core shows the last message that it got as its epoch.
#[test]
fn a_leader_drops_what_was_forwarded_during_its_pause_and_not_while_it_was_only_idle() {
    for (was_paused, taken) in [(true, 1), (false, 3)] {
        let mut thread = thread();
        thread.batch(0, [new_epoch(1)]);
        thread.shared.pauses.set_source(Box::new(move || was_paused));

        thread.run_batch(at(20_000), &mut vec![forwarded(3)]);
        thread.run_batch(at(20_300), &mut Vec::new());
        assert_eq!(thread.core.epoch, taken);

        thread.run_batch(at(20_500), &mut vec![forwarded(5)]);
        thread.run_batch(at(20_510), &mut Vec::new());
        assert_eq!(thread.core.epoch, 5, "the follower's next attempt is taken");
    }
}

/// The others' requests may then be proposed again, because the empty command excludes the merged one (`NoRetryWithoutClient`).
#[test]
fn a_merged_command_is_retried_as_the_empty_one_once_one_of_its_clients_has_left() {
    for (leaves_at_ms, attempts) in [(0, ["", ""]), (10, ["merged", ""]), (20, ["merged", "merged"])] {
        let (mut thread, withdrawal) = (thread(), Withdrawal::default());
        let (reply, _answer) = oneshot::channel();
        let reply = WriteReply::Client(
            reply.into(),
            Some(Merged { requests: 3, withdrawal: withdrawal.clone(), held_up_for: None }),
        );
        let write = ClientInput::Write { body: "merged".into(), timeout: Duration::from_secs(3), reply };
        for (ms, input) in [(0, new_epoch(2)), (1, CoreInput::Client(write)), (10, new_epoch(4))] {
            if leaves_at_ms <= ms {
                withdrawal.withdraw();
            }
            thread.batch(ms, [input]);
        }
        let proposed = thread.core.proposed.iter().filter(|(_, command)| command.number == 1);
        assert_eq!(Vec::from_iter(proposed.map(|(_, command)| command.body.clone())), attempts);
        assert_eq!(thread.writes(), 3);
    }
}

#[test]
fn progress_skips_the_flush_only_if_nothing_waits_for_it() {
    let report =
        || CoreInput::Applied(AppliedReport { upto: Slot(1), bytes: 0, own: Vec::new(), skipped: false });
    let sync = |upto| CoreInput::Durable { upto };
    let skips = |input, change: fn(&mut CoreThread<Scripted>)| {
        let mut thread = thread();
        thread.batch(0, [new_epoch(1)]);
        (thread.waiting_log, thread.submitter) =
            (None, Submitter::new(SessionId(1), SubmitterConfig::default()));
        change(&mut thread);
        let flushes = thread.core.flushes;
        thread.run_batch(at(1), &mut vec![input]);
        thread.core.flushes == flushes
    };
    assert!(skips(report(), |_| ()));
    assert!(skips(sync(ROUTINE_WRITE), |_| ()));
    assert!(!skips(sync(ROUTINE_WRITE.next()), |_| ()), "the core asks for it");
    assert!(!skips(new_epoch(2), |_| ()), "the core has an output");
    assert!(!skips(report(), |it| it.input(at(1), revoke(1))), "a command waits");
    assert!(!skips(report(), |it| {
        it.read(at(1), Duration::from_secs(1), ReadReply::Client(oneshot::channel().0));
    }));
    assert!(!skips(report(), |it| it.input(at(1), forwarded(1))), "a follower's command waits");
    assert!(!skips(report(), |it| it.draining = true));
    assert!(!skips(sync(ROUTINE_WRITE), |it| {
        let reply = WriteReply::Client(oneshot::channel().0.into(), None);
        it.write(at(1), Bytes::new(), Duration::from_secs(1), reply);
    }));
}

/// The messages wait for a write here, so that they show in the disk's inbox.
#[test]
fn a_held_notice_is_dropped_only_if_its_receiver_is_sent_an_entry() {
    let send = |thread: &mut CoreThread<Scripted>, ms, to, message| {
        let (to, lane) = (consensus::Dest::Node(NodeId(to)), consensus::Lane::Bulk);
        thread.out.actions.push(Action::Send { to, message, after: WriteSeq(1), lane });
        thread.batch(ms, []);
    };
    let receivers = |thread: &CoreThread<Scripted>| {
        let mut inputs = Vec::new();
        thread.mailboxes.disk.take_now(&mut inputs);
        Vec::from_iter(inputs.iter().filter_map(|input| match input {
            DiskInput::Send { frame, .. } => Some(frame.to.nodes()[0].0),
            _ => None,
        }))
    };
    for (entry_to, expected) in [(Some(2), &[2][..]), (Some(3), &[2, 3]), (None, &[2])] {
        let mut thread = thread();
        for ms in 0..8 {
            send(&mut thread, ms, 2, ENTRY);
            receivers(&thread);
            send(&mut thread, ms + 1, 2, NOTICE);
        }
        assert_eq!(receivers(&thread), [0; 0], "the leader is busy, so the notice waits");
        match entry_to {
            Some(to) => send(&mut thread, 8, to, ENTRY),
            None => thread.batch(20, []),
        }
        assert_eq!(receivers(&thread), expected);
    }
}

#[test]
fn a_command_that_was_sent_and_is_given_up_has_an_unknown_outcome() {
    let (mut thread, mut answer) = with_a_waiting_client();
    thread.batch(11, [CoreInput::Client(ClientInput::ExpireAll)]);
    assert!(matches!(answer.try_recv(), Ok(Err(ProposeError::Unknown))));
    thread.batch(1_000, [new_epoch(4)]);
    assert_eq!(thread.revoked_in(), [2]);
}

/// The broken batch has a write for the disk, and news of leadership for the machine (`CheckBeforeOutput`).
#[test]
fn a_broken_invariant_stops_the_replica_and_releases_nothing() {
    let (report, runs) = mpsc::channel();
    let (mut thread, mut answer) = add_waiting_client(thread_with(true, report));
    thread.lender.take_backlog();
    thread.mailboxes.core.post(new_epoch(BROKEN_EPOCH));
    thread.out.actions.push(Action::Persist { seq: WriteSeq(1), ops: Vec::new() });
    let (shared, mailboxes) = (thread.shared.clone(), thread.mailboxes.clone());
    thread.is_started = true;
    start(thread);
    mailboxes.core.close_and_wait();

    let failure = shared.failure.borrow().clone();
    let Some(NodeError::Invariant(broken)) = failure else { panic!("{failure:?}") };
    assert_eq!(broken.to_string(), "invariant ScriptHolds is broken: epoch 13");
    assert!(matches!(answer.try_recv(), Ok(Err(ProposeError::Stopped))));
    let mut writes = Vec::new();
    mailboxes.disk.take_now(&mut writes);
    mailboxes.loan.end();
    assert_eq!((writes.len(), runs.iter().count(), shared.is_leading()), (0, 0, false));
}

#[test]
fn a_sender_that_runs_the_broken_batch_does_not_panic() {
    let thread = thread();
    let (shared, inbox) = (thread.shared.clone(), thread.mailboxes.core.clone());
    start(thread);
    inbox.wait_until_idle();
    inbox.bring(new_epoch(BROKEN_EPOCH), Runner::Sender);
    assert!(matches!(*shared.failure.borrow(), Some(NodeError::Invariant(_))), "this thread ran the batch");
    while inbox.offer(new_epoch(1)) != Err(crate::mailbox::Rejected::Closed) {
        std::thread::yield_now(); // until its owner has ended it
    }
}

fn start(thread: CoreThread<Scripted>) {
    let (scheduler, inbox) =
        (Arc::new(scheduler::Scheduler::start(4).unwrap()), thread.mailboxes.core.clone());
    let workers = crate::scheduling::Workers { scheduler, shared: thread.shared.clone() };
    workers.start(thread, &inbox, scheduler::Class::Core);
}

type Answer = oneshot::Receiver<Result<crate::replies::Applied, ProposeError>>;

fn with_a_waiting_client() -> (CoreThread<Scripted>, Answer) {
    add_waiting_client(thread())
}

fn add_waiting_client(mut thread: CoreThread<Scripted>) -> (CoreThread<Scripted>, Answer) {
    let (reply, answer) = oneshot::channel();
    let (body, timeout) = (Bytes::from_static(REVOKE), Duration::from_secs(3));
    thread.batch(0, [new_epoch(2)]);
    thread.batch(
        1,
        [CoreInput::Client(ClientInput::Write {
            body,
            timeout,
            reply: WriteReply::Client(reply.into(), None),
        })],
    );
    thread.batch(10, []);
    (thread, answer)
}

/// One batch both deposes the core and brings a revoke. The new leader may have renewed the lease (`TimerWritesInOwnEpoch`).
#[test]
fn a_revoke_is_not_passed_on_by_a_deposed_leader() {
    for reversed in [false, true] {
        let mut thread = thread();
        thread.batch(0, [new_epoch(1)]);
        let mut inputs = [new_epoch(2), revoke(1)];
        if reversed {
            inputs.reverse();
        }
        thread.batch(1, inputs);
        // The timers do not know yet that this node was deposed.
        thread.batch(2, [revoke(1)]);
        thread.batch(1_000, []);
        assert_eq!(thread.revoked_in(), [0; 0], "reversed: {reversed}");
        assert!(!thread.waiters.has_timer_writes());
    }
}

/// The timer fired before this node was deposed and elected again (`TimerWritesInOwnEpoch`).
#[test]
fn a_revoke_of_an_earlier_leadership_is_not_asked_for() {
    let mut thread = thread();
    thread.batch(0, [new_epoch(1)]);
    thread.batch(1, [new_epoch(2)]);
    thread.batch(2, [new_epoch(3)]);
    thread.batch(3, [revoke(1)]);
    assert_eq!(thread.revoked_in(), [0; 0]);
    thread.batch(4, [revoke(3)]);
    assert_eq!(thread.revoked_in(), [3]);
}

/// The first attempt gets no answer, and the retry is due just when the core is deposed (`TimerWritesInOwnEpoch`).
#[test]
fn a_revoke_is_not_tried_elsewhere() {
    let mut thread = thread();
    thread.batch(0, [new_epoch(1)]);
    thread.batch(1, [revoke(1)]);
    thread.batch(1_000, [new_epoch(2)]);
    thread.batch(2_000, []);
    assert_eq!(thread.revoked_in(), [1]);
}

/// It goes on when that entry is committed, or when it has waited long enough.
#[test]
fn a_write_waits_for_the_leaders_entry_in_flight_and_a_revoke_does_not() {
    let write = |body| {
        let reply = WriteReply::Client(oneshot::channel().0.into(), None);
        CoreInput::Client(ClientInput::Write { body, timeout: Duration::from_secs(3), reply })
    };
    let is_proposed =
        |thread: &CoreThread<Scripted>| thread.core.proposed.iter().any(|(_, it)| it.body == "late");
    for (ms, committed) in [(3, Slot(1)), (6, Slot(0))] {
        let mut thread = thread();
        thread.batch(0, [new_epoch(1)]);
        thread.core.last = Slot(1);
        thread.batch(1, [write("early".into())]);
        assert_eq!(thread.writes_deadline(), None, "nothing waits");

        thread.batch(2, [write("late".into()), revoke(1)]);
        assert_eq!((is_proposed(&thread), thread.revoked_in()), (false, vec![1]));
        assert_eq!(thread.shared.metrics.proposals_pending.get(), 3);
        assert!(thread.wakes_at().is_some_and(|at| at <= Instant::now() + Duration::from_millis(6)));

        thread.core.committed = committed;
        thread.batch(ms, []);
        assert!(is_proposed(&thread));
    }
}

#[test]
fn a_forwarded_message_waits_for_the_entry_in_flight_and_wakes_the_thread_in_time() {
    let mut thread = thread();
    thread.batch(0, [new_epoch(1)]);
    thread.core.last = Slot(1);
    thread.batch(1, [forwarded(1)]);
    thread.batch(2, [forwarded(3)]);
    assert_eq!((thread.core.epoch, thread.writes_deadline()), (1, Some(at(6).mono)));
    thread.batch(6, []);
    assert_eq!((thread.core.epoch, thread.writes_deadline()), (3, None));
}

/// Entries wait for their own gate and for earlier ones, but not for later writes (`ApplyQueueOrder`).
#[test]
fn entries_are_applied_as_soon_as_they_are_durable() {
    let mut thread = thread();
    let entries_from = |slot| ApplyInput::Committed { first: Slot(slot), entries: Vec::new() };
    thread.queue_for_apply(entries_from(1), WriteSeq(1));
    thread.queue_for_apply(entries_from(2), WriteSeq::NONE);
    thread.queue_for_apply(entries_from(3), WriteSeq(2));
    thread.batch(0, []);
    assert_eq!(thread.lender.take_backlog(), [0; 0]);
    thread.batch(1, [CoreInput::Durable { upto: WriteSeq(1) }]);
    assert_eq!(thread.lender.take_backlog(), [1, 2], "in the order in which they came");
    thread.batch(2, [CoreInput::Durable { upto: WriteSeq(2) }]);
    assert_eq!(thread.lender.take_backlog(), [3]);
}

#[test]
fn one_turn_applies_a_short_entry_and_takes_its_report() {
    let (report, runs) = mpsc::channel();
    let mut thread = thread_with(true, report);
    thread.queue_for_apply(committed(1, put(1)), ROUTINE_WRITE);
    thread.mailboxes.core.post(CoreInput::Durable { upto: ROUTINE_WRITE });
    thread.work(Runner::Sender);
    assert_eq!(Vec::from_iter(runs.try_iter()), [(Place::Turn, vec![1])]);
    assert_eq!(thread.applied, Slot(1));
}

/// Bulk frames are held back only when the leader is about to answer a local client (`ClientsBeforePeers`).
#[test]
fn peers_wait_only_for_an_answer_that_is_about_to_be_given() {
    let do_peers_wait = |change: fn(&mut CoreThread<Scripted>)| {
        let mut thread = thread_with(false, mpsc::channel().0);
        thread.batch(0, [new_epoch(1)]);
        thread.lender.take_backlog();
        let client = WriteReply::Client(oneshot::channel().0.into(), None);
        thread.waiters.add_write(1, client, trace_spans::Tick(0));
        thread.runner = Runner::BlockingSender;
        thread.apply = vec![committed(1, put(1))];
        thread.outbox.push(&consensus::Dest::Node(NodeId(2)), consensus::Lane::Bulk, &Bytes::new());
        change(&mut thread);
        thread.dispatch(at(1));
        thread.apply_and_answer(at(1), &mut Vec::new());
        !thread.outbox.is_empty()
    };
    assert!(do_peers_wait(|_| ()));
    assert!(!do_peers_wait(|it| it.waiters = Waiters::default()), "the client is a peer's");
    assert!(!do_peers_wait(|it| it.runner = Runner::Sender), "a pool applies it");
    assert!(!do_peers_wait(|it| it.apply.push(committed(2, put(1 << 20)))), "it takes long");
    assert!(
        !do_peers_wait(|it| it.disk.push(DiskInput::Write { seq: WriteSeq(1), ops: Vec::new() })),
        "there are new entries"
    );
}

/// `DispatchOrder`.
#[test]
fn the_sync_of_new_entries_starts_before_earlier_ones_are_applied() {
    let assert_order = |change: fn(&mut CoreThread<Scripted>)| {
        let (report, runs) = mpsc::channel();
        let mut thread = thread_with(true, report.clone());
        LogReporter(report).attach(&thread.mailboxes.disk);
        runs.try_iter().for_each(drop);
        thread.apply.push(committed(1, put(1)));
        thread.disk.push(DiskInput::Write { seq: WriteSeq(2), ops: Vec::new() });
        change(&mut thread);
        scheduler::round(|| {
            thread.dispatch(at(0));
            thread.apply_and_answer(at(0), &mut Vec::new());
        });
        let runs = Vec::from_iter(runs.try_iter());
        assert_eq!((&runs[0], runs.contains(&(Place::Turn, vec![1]))), (&LOG_RUN, true), "{runs:?}");
    };
    assert_order(|_| ());
    assert_order(|it| {
        it.waiters.add_write(1, WriteReply::Client(oneshot::channel().0.into(), None), trace_spans::Tick(0));
    });
    assert_order(|it| it.was_leading = true);
    assert_order(|it| it.shared.uses_journal.store(true, Ordering::Relaxed));
}

const LOG_RUN: Run = (Place::Pool, Vec::new());

/// A log's worker that reports [`LOG_RUN`] when it is run, or when its pool would wake a thread.
#[derive(Clone)]
struct LogReporter(mpsc::Sender<Run>);

impl LogReporter {
    fn attach<T>(self, inbox: &Mailbox<T>) {
        let owner = Box::new(self.clone());
        let run = move |_| {
            self.0.send(LOG_RUN).unwrap();
            Next::Wait(None)
        };
        inbox.start(Box::new(run), false, owner);
        inbox.run_queued();
    }
}

impl Owner for LogReporter {
    fn queue(&self) {
        scheduler::flush_after_round(&Arc::new(self.clone()));
    }

    fn set_alarm(&self, _: Instant) {}
}

impl scheduler::Flush for LogReporter {
    fn flush(self: Arc<Self>) {
        self.0.send(LOG_RUN).unwrap();
    }
}
