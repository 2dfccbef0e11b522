//! A whole cluster in one value: machines, a bag of messages, a clock that stands still until it is moved. Some replicas
//! may lie; what the honest ones do is judged at every step.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Action, CommittedEntry, Event, Input, Out, Protocol, ReadLevel, Request as Ask, Token};
use types::{Command, NodeId, Now, Rng, SessionId, Slot, Time, WallTime, Wire};

use super::machine::{Held, Machine, commands};
use crate::{Body, Config, Digest, Message, Pbft, Signature, Statement};

/// A message on its way.
#[derive(Clone, Debug)]
pub struct Envelope {
    pub from: u64,
    pub to: u64,
    pub body: Body,
}

/// What a liar makes of a message for one peer.
pub type Lie = fn(&mut Rng, &Config, u64, Body) -> Vec<Body>;

/// Machines of liars that play the same replica a second time have this much more in their number.
pub const TWIN: u64 = 100;

pub struct World {
    pub machines: BTreeMap<u64, Machine>,
    pub bag: VecDeque<Envelope>,
    pub now: Time,
    /// Messages that arrived so far.
    pub delivered: u64,
    /// Who lies, and how.
    pub liars: BTreeMap<u64, Lie>,
    rng: Rng,
    /// Links that lose everything, by direction.
    cut: BTreeSet<(u64, u64)>,
    inputs: VecDeque<(u64, Input<Pbft>)>,
    tokens: u64,
    boots: u64,
    /// What was committed by anybody honest, by slot.
    committed: BTreeMap<Slot, CommittedEntry>,
    /// What every replica has proposed: session and number of each command.
    proposed: BTreeSet<(SessionId, u64, Bytes)>,
    /// What each honest replica has accepted, by view and slot: never two things (P1).
    accepted: BTreeMap<(u64, u64, Slot), Digest>,
    /// What a read must at least see.
    floors: BTreeMap<Token, Slot>,
    /// The first promise that was broken.
    pub violation: Option<String>,
}

impl World {
    /// `nodes` replicas, ids from 1; small windows, so that everything happens soon.
    pub fn new(nodes: u64) -> World {
        World::with(nodes, |_| {})
    }

    pub fn with(nodes: u64, adjust: impl Fn(&mut Config)) -> World {
        let mut world = World {
            machines: BTreeMap::new(),
            bag: VecDeque::new(),
            now: Time(1),
            delivered: 0,
            liars: BTreeMap::new(),
            rng: Rng::new(nodes),
            cut: BTreeSet::new(),
            inputs: VecDeque::new(),
            tokens: 0,
            boots: 1000,
            committed: BTreeMap::new(),
            proposed: BTreeSet::new(),
            accepted: BTreeMap::new(),
            floors: BTreeMap::new(),
            violation: None,
        };
        for id in 1..=nodes {
            let mut common = consensus::Config::new(NodeId(id), []);
            common.membership = consensus::Membership::of_disks((1..=nodes).map(|node| (NodeId(node), node)));
            let mut config = Config::from(common);
            (config.window, config.checkpoint_interval, config.snapshot_interval) = (16, 4, 8);
            adjust(&mut config);
            world.add(id, config);
        }
        // Slot 1 says who takes part.
        world.deliver_all();
        world.machines.values_mut().for_each(|machine| machine.events.clear());
        world
    }

    fn add(&mut self, key: u64, config: Config) {
        let mut out = Out::default();
        let machine = Machine::new(config, key, self.clock(), &mut out);
        self.machines.insert(key, machine);
        self.perform(key, out);
    }

    /// A replica that is played twice: both halves sign alike, and know nothing of each other.
    pub fn add_twin(&mut self, id: u64) {
        let config = self.machines[&id].config.clone();
        self.liars.entry(id).or_insert(|_, _, _, body| vec![body]);
        self.add(id + TWIN, config);
    }

    pub fn clock(&self) -> Now {
        Now { mono: self.now, wall: WallTime((self.now.0 / 1_000_000) as i64) }
    }

    pub fn machine(&mut self, key: u64) -> &mut Machine {
        self.machines.get_mut(&key).expect("a node of this world")
    }

    pub fn pbft(&self, id: u64) -> &Pbft {
        &self.machines[&id].pbft
    }

    pub fn honest(&self) -> Vec<u64> {
        self.machines.keys().copied().filter(|key| !self.lies(*key)).collect()
    }

    fn lies(&self, key: u64) -> bool {
        self.liars.contains_key(&(key % TWIN))
    }

    // ---- inputs

    /// One step and its flush, and all that follows from it inside this machine.
    pub fn step(&mut self, key: u64, input: Input<Pbft>) {
        let clock = self.clock();
        let machine = self.machine(key);
        if !machine.is_up {
            return;
        }
        let mut out = Out::default();
        machine.pbft.step(clock, input, &mut out);
        machine.pbft.flush(clock, &mut out);
        self.perform(key, out);
        while let Some((key, input)) = self.inputs.pop_front() {
            self.step(key, input);
        }
    }

    /// Proposes one command with this text, for a client of `key`.
    pub fn propose(&mut self, key: u64, text: &str) -> Token {
        let command = command(key % TWIN, self.tokens + 1, text);
        self.propose_all(key, vec![command])
    }

    /// Proposes these commands together.
    pub fn propose_all(&mut self, key: u64, commands: Vec<Command>) -> Token {
        self.tokens += 1;
        let token = Token(self.tokens);
        self.proposed.extend(commands.iter().map(|it| (it.session, it.number, it.body.clone())));
        self.step(key, Input::Request(Ask::Propose { token, commands }));
        token
    }

    pub fn read(&mut self, id: u64) -> Token {
        self.tokens += 1;
        let token = Token(self.tokens);
        self.floors.insert(token, self.committed.keys().last().copied().unwrap_or_default());
        self.step(id, Input::Request(Ask::Read { token, level: ReadLevel::ReadIndex }));
        token
    }

    /// Moves the clock on, with every timer and message on the way.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        self.deliver_all();
        while let Some((at, key)) =
            self.next_deadline().filter(|(at, _)| *at <= end && self.violation.is_none())
        {
            self.now = self.now.max(at);
            self.step(key, Input::Timer);
            self.deliver_all();
        }
        self.now = end;
    }

    /// Lets time pass at once, then every timer that is due, and the messages that match.
    pub fn pass(&mut self, time: Duration, matches: impl Fn(&Envelope) -> bool) {
        self.now = self.now + time;
        for key in self.machines.keys().copied().collect::<Vec<_>>() {
            self.step(key, Input::Timer);
        }
        self.deliver_only(matches);
    }

    fn next_deadline(&self) -> Option<(Time, u64)> {
        let up = self.machines.iter().filter(|(_, machine)| machine.is_up);
        up.filter_map(|(key, machine)| Some((machine.pbft.deadline()?, *key))).min()
    }

    /// Lets a lazy state machine do the first thing of its backlog. Returns whether there was one.
    pub fn work(&mut self, key: u64) -> bool {
        let Some(event) = self.machine(key).backlog.pop_front() else { return false };
        let answer = self.machine(key).obey(event);
        answer.into_iter().for_each(|input| self.step(key, input));
        true
    }

    // ---- network

    pub fn deliver_all(&mut self) {
        for _ in 0..50_000 {
            let Some(envelope) = self.bag.pop_front().filter(|_| self.violation.is_none()) else { return };
            self.deliver(envelope);
        }
        self.violation.get_or_insert("messages never end".to_owned());
    }

    pub fn deliver(&mut self, envelope: Envelope) {
        let Envelope { from, to, body } = envelope;
        if self.cut.contains(&(from % TWIN, to)) {
            return;
        }
        self.delivered += 1;
        // Everything travels as bytes, and nothing arrives checked.
        let message = Message::from_bytes(Message::new(body).to_bytes()).expect("a message can be decoded");
        for key in
            [to, to + TWIN].into_iter().filter(|key| self.machines.contains_key(key)).collect::<Vec<_>>()
        {
            self.step(key, Input::Recv { from: NodeId(from % TWIN), message: message.clone() });
        }
    }

    /// Delivers what matches, in order, until nothing does; everything else stays in the bag.
    pub fn deliver_only(&mut self, matches: impl Fn(&Envelope) -> bool) {
        while let Some(at) = self.bag.iter().position(&matches) {
            let envelope = self.bag.remove(at).expect("it was there");
            self.deliver(envelope);
        }
    }

    /// Takes the messages that match out of the bag.
    pub fn take(&mut self, matches: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        let (taken, left) = std::mem::take(&mut self.bag).into_iter().partition(|it| matches(it));
        self.bag = left;
        taken.into()
    }

    /// Picks one of the messages on their way.
    pub fn pick_message(&mut self, rng: &mut Rng) -> Option<Envelope> {
        let at = rng.below(self.bag.len() as u64) as usize;
        self.bag.remove(at)
    }

    pub fn isolate(&mut self, id: u64) {
        let others: Vec<u64> = self.machines.keys().copied().filter(|other| *other != id).collect();
        others.into_iter().for_each(|other| self.cut(id, other));
    }

    pub fn cut(&mut self, a: u64, b: u64) {
        self.cut.extend([(a, b), (b, a)]);
    }

    pub fn heal(&mut self) {
        self.cut.clear();
    }

    // ---- disks and crashes

    /// Makes everything that a machine has written durable.
    pub fn sync(&mut self, key: u64) {
        let Some(upto) = self.machine(key).disk.sync() else { return };
        let released: Vec<Held> = self.machine(key).gates.open(upto).collect();
        released.into_iter().for_each(|held| self.release(key, held));
        self.step(key, Input::Durable { upto });
    }

    pub fn crash(&mut self, key: u64) {
        self.machine(key).crash();
    }

    pub fn restart(&mut self, key: u64) {
        self.boots += 1;
        let (boots, clock) = (self.boots, self.clock());
        let mut out = Out::default();
        self.machine(key).restart(boots, clock, &mut out);
        self.perform(key, out);
        while let Some((key, input)) = self.inputs.pop_front() {
            self.step(key, input);
        }
    }

    // ---- outputs

    fn perform(&mut self, key: u64, out: Out<Pbft>) {
        for action in out.actions {
            let machine = self.machine(key);
            let (after, held) = match action {
                Action::Persist { seq, ops } => {
                    machine.disk.pending.push_back((seq, ops));
                    continue;
                }
                Action::Send { to, message, after, .. } => (after, Held::Send(to, message)),
                Action::Event { event, after } => (after, Held::Event(event)),
                Action::ReadLog { .. } => panic!("this core reads nothing back"),
            };
            if let Some(held) = machine.gates.admit(after, held) {
                self.release(key, held);
            }
        }
        if !self.lies(key)
            && let Err(broken) = self.machines[&key].pbft.check_all_invariants()
        {
            self.break_with(format!("node {key}: {broken}"));
        }
        if self.machines[&key].disk_is_fast {
            self.sync(key);
        }
    }

    fn release(&mut self, key: u64, held: Held) {
        match held {
            Held::Send(to, message) => {
                if !self.lies(key) {
                    self.judge_send(key, &message.body);
                }
                to.nodes().iter().for_each(|to| self.post(key, to.0, message.body.clone()));
            }
            Held::Event(event) => {
                if !self.lies(key) {
                    self.judge(key, &event);
                }
                let machine = self.machine(key);
                if machine.is_lazy || !machine.backlog.is_empty() {
                    return machine.backlog.push_back(event);
                }
                let answer = machine.obey(event);
                self.inputs.extend(answer.map(|input| (key, input)));
            }
        }
    }

    fn post(&mut self, from: u64, to: u64, body: Body) {
        let bodies = match self.liars.get(&(from % TWIN)) {
            Some(lie) => lie(&mut self.rng, &self.machines[&from].config, to, body),
            None => vec![body],
        };
        self.bag.extend(bodies.into_iter().map(|body| Envelope { from, to, body }));
    }

    // ---- judgement

    pub fn break_with(&mut self, broken: String) {
        self.violation.get_or_insert(broken);
    }

    /// An honest replica signs nothing that a crash could make it forget (P3), and never accepts two things (P1).
    fn judge_send(&mut self, key: u64, body: &Body) {
        let statements: Vec<Statement> = match body {
            Body::Votes(votes) => votes.iter().map(|(statement, _)| *statement).collect(),
            Body::PrePrepare { view, slot, proposal, .. } => {
                vec![Statement::Prepare { view: *view, slot: *slot, digest: proposal.digest }]
            }
            Body::ViewChange(change) => {
                vec![Statement::ViewChange { view: change.view, digest: Digest::NULL }]
            }
            _ => Vec::new(),
        };
        for statement in statements {
            if let Statement::Prepare { view, slot, digest } = statement {
                let before = *self.accepted.entry((key, view, slot)).or_insert(digest);
                if before != digest {
                    self.break_with(format!(
                        "node {key} accepts {before:?} and {digest:?} in {view} {slot:?}"
                    ));
                }
            }
            let disk = &self.machines[&key].disk;
            let is_kept = match statement {
                Statement::Prepare { view, slot, .. } => {
                    disk.first > slot
                        || disk.record(slot).and_then(|it| it.accepted).is_some_and(|it| it.view >= view)
                }
                Statement::Commit { view, slot, .. } => {
                    let record = disk.record(slot);
                    disk.first > slot
                        || record.and_then(|it| it.prepared.as_ref()).is_some_and(|it| it.view >= view)
                }
                Statement::ViewChange { view, .. } => {
                    matches!(&disk.meta, types::SlotState::Ok(meta) if meta.view >= view)
                }
                _ => true,
            };
            if !is_kept {
                self.break_with(format!("node {key} says {statement:?} before it is durable"));
            }
        }
    }

    /// All honest replicas commit the same, nobody speaks for another's clients, and reads see what was before them.
    fn judge(&mut self, key: u64, event: &Event) {
        if let Event::ReadReady { token, at } = event
            && *at < self.floors[token]
        {
            self.break_with(format!("node {key} reads at {at:?}, {:?} was there before", self.floors[token]));
        }
        let Event::Committed { first, entries } = event else { return };
        for (slot, entry) in (first.0..).map(Slot).zip(entries) {
            let agreed = self.committed.entry(slot).or_insert_with(|| entry.clone()).clone();
            if agreed != *entry {
                self.break_with(format!("node {key} commits {entry:?} at {slot:?}, elsewhere {agreed:?}"));
            }
            for it in commands(&entry.entry) {
                let is_honest = !self.lies(it.session.owner().0);
                if is_honest && !self.proposed.contains(&(it.session, it.number, it.body.clone())) {
                    self.break_with(format!("nobody proposed {it:?}"));
                }
            }
        }
    }

    // ---- claims

    pub fn assert_sound(&self) {
        assert_eq!(self.violation, None);
    }

    /// The commands that a machine has applied, in order.
    pub fn applied(&self, key: u64) -> Vec<String> {
        let commands = self.machines[&key].state.iter().flat_map(|it| commands(&it.entry));
        commands.map(|it| String::from_utf8_lossy(&it.body).into_owned()).collect()
    }

    pub fn slots_applied(&self, key: u64) -> u64 {
        self.machines[&key].state.len() as u64
    }

    pub fn view(&self, id: u64) -> u64 {
        self.pbft(id).meta.view
    }

    /// The answer to a read, or the refusal of an attempt.
    pub fn answer(&self, id: u64, wanted: Token) -> Option<&Event> {
        self.machines[&id].events.iter().find(|event| match event {
            Event::ReadReady { token, .. } | Event::Refused { token, .. } => *token == wanted,
            _ => false,
        })
    }
}

pub fn command(owner: u64, number: u64, text: &str) -> Command {
    let body = Bytes::copy_from_slice(text.as_bytes());
    Command { session: SessionId::of(NodeId(owner), 1), number, acked_below: 0, body }
}

/// Whether a message holds a COMMIT.
pub fn is_commit(body: &Body) -> bool {
    let is_commit = |(statement, _): &(Statement, Signature)| matches!(statement, Statement::Commit { .. });
    matches!(body, Body::Votes(votes) if votes.iter().any(is_commit))
}
