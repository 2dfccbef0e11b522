//! Tests the core thread against a scripted core.

use consensus::{
    Action, Capabilities, Consensus, Entry, FaultModel, Input, Protocol, Recovered, Status, SubmitterConfig,
    WriteSeq,
};
use consensus_dispatch::ProtocolNumber;
use transport::{Hello, LinkEvents, PeersConfig, Purpose, Roster, UNSIGNED};
use types::{Command, Fingerprinter, NodeId, SessionId, WallTime};

use super::*;
use crate::inline_apply::can_apply_inline;
use crate::inline_apply::tests::{committed, put};
use crate::inputs::ClientInput;
use crate::mailbox::Mailbox;
use crate::member_file::MemberIdentity;
use crate::shared::Clock;
use crate::state_store::StateStore;
use crate::toy::ToyBinding;

/// A core that leads and follows as its messages say: an odd epoch is its own.
#[derive(Clone, Debug)]
struct Told {
    epoch: u64,
    /// What was proposed to it, by the epoch that it was in.
    asked: Vec<(u64, Command)>,
}

impl Told {
    fn role(&self) -> Role {
        if self.epoch % 2 == 1 { Role::Leader } else { Role::Follower }
    }
}

impl Protocol for Told {
    type Config = consensus::Config;
    type Message = u64;
    type Meta = u64;
    type Record = u64;
    type Request = Request;
    type Event = Event;
    type Membership = consensus::Membership;

    fn recover(_: consensus::Config, _: u64, _: Recovered<Told>, _: Now, _: &mut Out<Told>) -> Told {
        Told { epoch: 0, asked: Vec::new() }
    }

    fn step(&mut self, _: Now, input: Input<Told>, out: &mut Out<Told>) {
        match input {
            Input::Recv { message, .. } => {
                self.epoch = message;
                let leader = if self.role() == Role::Leader { NodeId(1) } else { NodeId(2) };
                let event =
                    Event::Leadership { role: self.role(), epoch: Epoch::of(message), leader: Some(leader) };
                out.actions.push(Action::Event { event, after: WriteSeq::NONE });
            }
            Input::Request(Request::Propose { commands, .. }) => {
                self.asked.extend(commands.into_iter().map(|command| (self.epoch, command)));
            }
            _ => {}
        }
    }

    fn flush(&mut self, _: Now, _: &mut Out<Told>) {}

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn digest(&self, _: &mut Fingerprinter) {}

    fn check_invariants(&self) -> Result<(), types::BrokenInvariant> {
        Ok(())
    }
}

impl Consensus for Told {
    const NAME: &'static str = "told";

    const CAPABILITIES: Capabilities =
        Capabilities { fault: FaultModel::Crash, reads: &[], reconfigure: &[], extras: &[] };

    fn status(&self) -> Status {
        Status {
            role: self.role(),
            epoch: Epoch::of(self.epoch),
            leader: None,
            first: Slot(1),
            last: Slot(0),
            durable: Slot(0),
            committed: Slot(0),
            applied: Slot(0),
            checkpoint: Slot(0),
            membership: Membership::default().into(),
        }
    }

    fn entry(_: &Self::Record) -> Option<Entry> {
        None
    }

    fn credit(&self) -> u64 {
        0
    }

    fn numbered(incarnation: u64) -> u64 {
        incarnation
    }

    fn incarnation(&self) -> u64 {
        1
    }

    fn is_founded(&self) -> bool {
        true
    }
}

struct NoEvents;

impl LinkEvents for NoEvents {
    fn lost(&self, _: NodeId) {}
    fn removed(&self) {}
    fn panicked(&self) {}
}

const REVOKE: &[u8] = b"revoke";

fn at(ms: u64) -> Now {
    Now { mono: Time(ms * 1_000_000), wall: WallTime(0) }
}

/// The thread of a member without peers, which does nothing by itself.
fn thread() -> CoreThread<Told> {
    let identity = MemberIdentity {
        cluster: 1,
        member: NodeId(1),
        protocol: ProtocolNumber::default(),
        token: String::new(),
        is_initial_member: true,
        is_removed: false,
        known: Membership::default(),
    };
    let core = Told { epoch: 0, asked: Vec::new() };
    let shared =
        Arc::new(Shared::new(identity, None, Clock::start(), StateStore::Nowhere, None, core.status()));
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
        outbox: Outbox::new(peers.clone()),
        peers,
        mailboxes: Mailboxes {
            core: Arc::new(Mailbox::new(1, 1)),
            disk: Arc::new(Mailbox::new(1, 1)),
            apply: Arc::new(Mailbox::new(1, 1)),
        },
        shared,
        publication: None,
        lease_reads: false,
        can_apply_inline: can_apply_inline::<ToyBinding>,
    })
}

/// The core hears that this epoch has begun.
fn hears_of(epoch: u64) -> CoreInput<Told> {
    CoreInput::Recv { from: NodeId(2), message: epoch }
}

/// The lessor of `epoch` says that a lease has run out.
fn revoke(epoch: u64) -> CoreInput<Told> {
    CoreInput::Client(ClientInput::Write {
        body: Bytes::from_static(REVOKE),
        timeout: Duration::from_secs(3),
        reply: WriteReply::Timer(Epoch::of(epoch)),
    })
}

impl CoreThread<Told> {
    fn batch(&mut self, ms: u64, inputs: impl IntoIterator<Item = CoreInput<Told>>) {
        for input in inputs {
            self.input(at(ms), input);
        }
        self.timers(at(ms));
        self.settle(at(ms));
    }

    /// Where the entries begin that the apply thread has got since it was last asked.
    fn passed(&self) -> Vec<u64> {
        let mut inputs = Vec::new();
        self.mailboxes.apply.take_now(&mut inputs);
        let first = |input| match input {
            ApplyInput::Committed { first, .. } => Some(first.0),
            _ => None,
        };
        inputs.into_iter().filter_map(first).collect()
    }

    /// The epochs in which the core was asked for the revoke.
    fn asked_in(&self) -> Vec<u64> {
        let asked = self.core.asked.iter();
        asked.filter(|(_, command)| command.body == REVOKE).map(|(epoch, _)| *epoch).collect()
    }
}

#[test]
fn a_leader_asks_for_what_its_lessor_wants_revoked_until_it_is_done() {
    let mut thread = thread();
    thread.batch(0, [hears_of(1)]);
    thread.batch(1, [revoke(1)]);
    assert_eq!(thread.asked_in(), [1]);
    thread.batch(1_000, []);
    assert_eq!(thread.asked_in(), [1, 1], "no answer: once more");
}

/// T7.
#[test]
fn a_command_is_attempted_again_only_while_its_client_waits() {
    for (client_waits, attempts) in [(true, &[2, 4, 4][..]), (false, &[2])] {
        let (mut thread, answer) = with_a_waiting_client();
        let _answer = client_waits.then_some(answer);
        thread.batch(11, [hears_of(4)]);
        thread.batch(1_000, []);
        assert_eq!((&thread.asked_in()[..], thread.writes()), (attempts, client_waits.into()));
    }
}

#[test]
fn a_command_that_was_sent_and_is_given_up_has_an_unknown_outcome() {
    let (mut thread, mut answer) = with_a_waiting_client();
    thread.batch(11, [CoreInput::Client(ClientInput::ExpireAll)]);
    assert!(matches!(answer.try_recv(), Ok(Err(ProposeError::Unknown))));
    thread.batch(1_000, [hears_of(4)]);
    assert_eq!(thread.asked_in(), [2]);
}

fn with_a_waiting_client()
-> (CoreThread<Told>, oneshot::Receiver<Result<crate::replies::Applied, ProposeError>>) {
    let (mut thread, (reply, answer)) = (thread(), oneshot::channel());
    let (body, timeout) = (Bytes::from_static(REVOKE), Duration::from_secs(3));
    thread.batch(0, [hears_of(2)]);
    thread.batch(
        1,
        [CoreInput::Client(ClientInput::Write { body, timeout, reply: WriteReply::Client(reply) })],
    );
    thread.batch(10, []);
    (thread, answer)
}

/// T5: in one batch the core learns that it was deposed, and the thread that a lease has run out. The new leader may
/// have renewed it.
#[test]
fn a_revoke_is_not_passed_on_by_a_deposed_leader() {
    for reversed in [false, true] {
        let mut thread = thread();
        thread.batch(0, [hears_of(1)]);
        let mut inputs = [hears_of(2), revoke(1)];
        if reversed {
            inputs.reverse();
        }
        thread.batch(1, inputs);
        // The lessor has not heard of it yet.
        thread.batch(2, [revoke(1)]);
        thread.batch(1_000, []);
        assert_eq!(thread.asked_in(), [0; 0], "reversed: {reversed}");
        assert!(!thread.waiters.has_timer_writes());
    }
}

/// T5: what the lessor wanted before this node was deposed, and led again.
#[test]
fn a_revoke_of_an_earlier_leadership_is_not_asked_for() {
    let mut thread = thread();
    thread.batch(0, [hears_of(1)]);
    thread.batch(1, [hears_of(2)]);
    thread.batch(2, [hears_of(3)]);
    thread.batch(3, [revoke(1)]);
    assert_eq!(thread.asked_in(), [0; 0]);
    thread.batch(4, [revoke(3)]);
    assert_eq!(thread.asked_in(), [3]);
}

/// T5: nothing came of the first attempt, and the second is due just when the core is deposed.
#[test]
fn a_revoke_is_not_tried_elsewhere() {
    let mut thread = thread();
    thread.batch(0, [hears_of(1)]);
    thread.batch(1, [revoke(1)]);
    thread.batch(1_000, [hears_of(2)]);
    thread.batch(2_000, []);
    assert_eq!(thread.asked_in(), [1]);
}

/// T4, T5: nothing is ever answered here, so that forty writes stay under way.
#[test]
fn a_write_that_waits_for_company_goes_on_in_time_and_a_revoke_does_not_wait() {
    let write = |body| {
        let reply = WriteReply::Client(oneshot::channel().0);
        CoreInput::Client(ClientInput::Write { body, timeout: Duration::from_secs(3), reply })
    };
    let is_asked = |thread: &CoreThread<Told>| thread.core.asked.iter().any(|(_, it)| it.body == "late");
    let mut thread = thread();
    thread.batch(0, [hears_of(1)]);
    thread.batch(1, (0..40).map(|_| write("early".into())));
    thread.batch(2, [write("late".into()), revoke(1)]);
    assert_eq!((is_asked(&thread), thread.asked_in()), (false, vec![1]));
    assert_eq!(thread.shared.metrics.proposals_pending.get(), 42);
    assert!(thread.wakes_at().is_some_and(|at| at <= Instant::now() + Duration::from_millis(7)));
    thread.batch(7, []);
    assert!(is_asked(&thread));
}

#[test]
fn a_forwarded_message_waits_for_the_entry_in_flight_and_wakes_the_thread_in_time() {
    let mut thread = thread();
    thread.batch(0, [hears_of(1)]);
    thread.group_commit.appended(at(1).mono, Slot(1));
    assert_eq!(thread.writes_deadline(), None, "nothing waits");
    thread.batch(2, [CoreInput::Forwarded { from: NodeId(2), message: 3, bytes: 1 }]);
    assert_eq!((thread.core.epoch, thread.writes_deadline()), (1, Some(at(6).mono)));
    thread.batch(6, []);
    assert_eq!((thread.core.epoch, thread.writes_deadline()), (3, None));
}

/// T3: and does not wait for what the disk does after that.
#[test]
fn entries_are_applied_as_soon_as_they_are_durable() {
    let mut thread = thread();
    let entries_from = |slot| ApplyInput::Committed { first: Slot(slot), entries: Vec::new() };
    thread.pass_to_apply(entries_from(1), WriteSeq(1));
    thread.pass_to_apply(entries_from(2), WriteSeq::NONE);
    thread.pass_to_apply(entries_from(3), WriteSeq(2));
    thread.batch(0, []);
    assert_eq!(thread.passed(), [0; 0]);
    thread.batch(1, [CoreInput::Durable { upto: WriteSeq(1) }]);
    assert_eq!(thread.passed(), [1, 2], "in the order in which they came");
    thread.batch(2, [CoreInput::Durable { upto: WriteSeq(2) }]);
    assert_eq!(thread.passed(), [3]);
}

/// T6.
#[test]
fn peers_wait_only_for_an_answer_that_is_about_to_be_given() {
    let do_peers_wait = |change: fn(&mut CoreThread<Told>)| {
        let mut thread = thread();
        thread.batch(0, [hears_of(1)]);
        thread.waiters.add_write(1, WriteReply::Client(oneshot::channel().0), spans::Tick(0));
        thread.budget = BlockingBudget::Medium;
        thread.apply = vec![committed(1, put(1))];
        change(&mut thread);
        thread.is_about_to_answer()
    };
    assert!(do_peers_wait(|_| ()));
    assert!(!do_peers_wait(|it| it.waiters = Waiters::default()), "the client is a peer's");
    assert!(!do_peers_wait(|it| it.apply = vec![committed(2, put(1))]), "slot 1 is still being applied");
    assert!(!do_peers_wait(|it| it.apply.push(committed(2, put(1 << 20)))), "it takes long");
    assert!(
        !do_peers_wait(|it| it.disk.push(DiskInput::Write { seq: WriteSeq(1), ops: Vec::new() })),
        "there are new entries"
    );
}
