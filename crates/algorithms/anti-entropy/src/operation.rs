//! One client request at the node that coordinates it.
//!
//! ```text
//!   Reading ──R answers──▶ Applying ──one replica has issued the dot──▶ Storing ──W copies──▶ reply ──▶ hints
//!      └── for a read: reply ──▶ read repair
//! ```
//!
//! `Apply` is sent once, to a replica that has just answered and that ignores a second copy, so an update never takes effect twice.
//!
//! A request for some members or fields exchanges only parts. If the parts cannot decide it, it reads again, and then the whole key.

use std::collections::BTreeSet;

use bytes::Bytes;
use types::{NodeId, Time, planted};

use crate::config::transit_time;
use crate::context::Context;
use crate::joining;
use crate::journal::StoreError;
use crate::local::Local;
use crate::message::Body;
use crate::part::{Part, Selection};
use crate::partial_read::PartialRead;
use crate::record::Record;
use crate::request::{RequestError, RequestId, Response};
use crate::ring::partition_of;
use crate::update::{Update, UpdateError};

pub(crate) struct Operation {
    exchange: u64,
    /// `None` once the client has its reply.
    client: Option<RequestId>,
    pub key: Bytes,
    /// All answers so far, merged; after `Applying`, the writer's record or delta.
    pub record: Record,
    /// The names of `record`, if it is a part.
    names: Option<BTreeSet<Bytes>>,
    /// Set while it asks for parts.
    partial: Option<PartialRead>,
    phase: Phase,
    /// How many replicas must answer `Fetch`, and how many must hold the update.
    reads_needed: usize,
    writes_needed: usize,
    homes: Vec<NodeId>,
    contacts: Vec<Contact>,
    /// Stand-ins that have not been contacted, the preferred one last.
    spares: Vec<NodeId>,
    /// When to ask silent replicas again, or to end.
    pub due: Time,
    /// Of the phase. Each may wait for syncs, so each has the whole timeout.
    deadline: Time,
}

enum Phase {
    Reading { update: Option<Update> },
    Applying { writer: NodeId },
    Storing { changed: u64 },
    Done,
}

/// A replica that takes part.
struct Contact {
    node: NodeId,
    /// The home replica that it is, or stands in for.
    home: NodeId,
    /// The digest of the record or part that it answered `Fetch` with.
    fetched: Option<u64>,
    has_stored: bool,
    /// It has stored the record, and is not joining.
    counts: bool,
    /// It was silent for a whole retry interval.
    is_late: bool,
    /// When it was sent the question that it has not answered.
    asked: Option<Asked>,
}

#[derive(Clone, Copy)]
struct Asked {
    first_at: Time,
    last_at: Time,
}

/// A request that has been checked.
pub(crate) struct Plan {
    pub client: RequestId,
    pub key: Bytes,
    pub update: Option<Update>,
    /// `None` for the whole key.
    pub selection: Option<Selection>,
    pub r: usize,
    pub w: usize,
}

/// The writer's answer.
pub(crate) struct Applied {
    pub record: Record,
    /// The names of `record`, if it is a delta.
    pub names: Option<BTreeSet<Bytes>>,
    pub changed: u64,
}

impl Contact {
    fn new(node: NodeId, home: NodeId) -> Contact {
        Contact { node, home, fetched: None, has_stored: false, counts: false, is_late: false, asked: None }
    }

    /// The answer may be to any copy of the question, so it proves only that the link has passed the first.
    fn note_answer(&mut self, local: &mut Local) {
        if let Some(asked) = self.asked.take() {
            local.progress.answered(self.node, asked.first_at);
        }
    }

    /// Whether its question waits behind earlier ones, which it is still answering.
    fn is_queued(&self, local: &Local) -> bool {
        let pause = local.config.retry_interval() / 2;
        self.asked.is_some_and(|it| local.progress.is_queued(self.node, it.last_at, local.now.mono, pause))
    }

    fn hint_for(&self) -> Option<NodeId> {
        (self.node != self.home).then_some(self.home)
    }
}

impl Operation {
    /// Contacts the replicas, unless too few of them are alive.
    pub fn start(local: &mut Local, exchange: u64, plan: Plan) -> Result<Operation, RequestError> {
        let Plan { client, key, update, selection, r, w } = plan;
        let partition = partition_of(&key);
        let stand_ins = if local.config.sloppy { local.ring.stand_ins(partition) } else { &[] };
        planted!(CountsStandIns in local.bugs => let stand_ins = local.ring.stand_ins(partition));
        let reads_first = update.as_ref().is_none_or(Update::reads_first);
        let mut operation = Operation {
            exchange,
            client: Some(client),
            key,
            record: Record::default(),
            names: selection.as_ref().map(|_| BTreeSet::new()),
            partial: selection.map(PartialRead::new),
            // One answer shows which replica can be reached.
            reads_needed: if reads_first { r } else { 1 },
            writes_needed: if update.is_some() { w } else { 0 },
            phase: Phase::Reading { update },
            homes: local.ring.homes(partition).to_vec(),
            contacts: Vec::new(),
            spares: stand_ins.iter().rev().copied().filter(|node| local.is_alive(*node)).collect(),
            due: local.now.mono + local.config.retry_interval(),
            deadline: local.deadline(),
        };
        for &home in &operation.homes {
            let node = if local.is_alive(home) { Some(home) } else { operation.spares.pop() };
            operation.contacts.extend(node.map(|node| Contact::new(node, home)));
        }
        let needed = operation.reads_needed.max(operation.writes_needed);
        let reached = operation.contacts.len();
        if reached < needed {
            operation.add_recently_down_homes(local);
            if operation.contacts.len() < needed {
                return Err(RequestError::Unavailable { needed, reached });
            }
            // If they are dead after all, the request is refused before it has changed anything.
            operation.reads_needed = needed;
            operation.ask_silent(local);
        } else if !reads_first && operation.homes.contains(&local.id) && joining::counts_for(local, partition)
        {
            operation.apply_at(local, local.id, None);
        } else {
            operation.ask_silent(local);
        }
        Ok(operation)
    }

    /// A slow sync or a short pause makes a member miss its probes, so one that has just gone down may still answer.
    fn add_recently_down_homes(&mut self, local: &Local) {
        for &home in &self.homes {
            let is_covered = self.contacts.iter().any(|contact| contact.home == home);
            if !is_covered && !local.is_down_for(home, local.config.request_timeout) {
                self.contacts.push(Contact::new(home, home));
            }
        }
    }

    pub fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done)
    }

    pub fn has_replied(&self) -> bool {
        self.client.is_none()
    }

    pub fn on_fetched(&mut self, local: &mut Local, from: NodeId, record: &Record) -> Result<(), StoreError> {
        // The replica has declined to send a part.
        let is_widened =
            self.partial.is_some() && !self.has_replied() && matches!(self.phase, Phase::Reading { .. });
        if is_widened {
            self.read_whole();
        }
        // Replicas mostly agree, and merging a large record again is costly.
        let digest = record.digest(&self.key);
        let is_merged = self.contacts.iter().any(|contact| contact.fetched == Some(digest));
        if self.note_fetched(local, from, digest) && self.partial.is_none() && !is_merged {
            self.record.merge(record, local.bugs);
        }
        if is_widened {
            self.ask_silent(local);
        }
        self.advance(local)
    }

    pub fn on_fetched_part(&mut self, local: &mut Local, from: NodeId, part: Part) -> Result<(), StoreError> {
        if self.partial.is_some() && self.note_fetched(local, from, PartialRead::digest(&part.record)) {
            self.partial.iter_mut().for_each(|partial| partial.note(&part));
            self.record.merge(&part.record, local.bugs);
            self.names.get_or_insert_default().extend(part.names);
        }
        self.advance(local)
    }

    /// Returns whether the answer is wanted.
    fn note_fetched(&mut self, local: &mut Local, from: NodeId, digest: u64) -> bool {
        let contact = self.contacts.iter_mut().find(|contact| contact.node == from);
        let (Phase::Reading { .. }, Some(contact)) = (&self.phase, contact) else { return false };
        contact.note_answer(local);
        contact.fetched = Some(digest);
        true
    }

    pub fn on_applied(
        &mut self,
        local: &mut Local,
        from: NodeId,
        result: Result<Applied, UpdateError>,
    ) -> Result<(), StoreError> {
        if !matches!(self.phase, Phase::Applying { writer } if writer == from) {
            return Ok(());
        }
        match result {
            Ok(Applied { record, names, changed }) => {
                self.record = record;
                self.names = names;
                self.phase = Phase::Storing { changed };
                self.deadline = local.deadline();
                self.due = self.next_due(local);
                self.contacts.iter_mut().for_each(|contact| contact.asked = None);
                self.mark_stored(from, true);
                self.ask_silent(local);
            }
            Err(error) => {
                self.reply(local, Err(error.into()));
                self.phase = Phase::Done;
            }
        }
        self.advance(local)
    }

    pub fn on_stored(&mut self, local: &mut Local, from: NodeId, counts: bool) -> Result<(), StoreError> {
        if let Phase::Storing { .. } = self.phase {
            self.contacts.iter_mut().filter(|it| it.node == from).for_each(|it| it.note_answer(local));
            self.mark_stored(from, counts);
        }
        self.advance(local)
    }

    pub fn on_due(&mut self, local: &mut Local) -> Result<(), StoreError> {
        // A hint for a copy that is still on its way would send the record a second time.
        let is_storing = matches!(self.phase, Phase::Storing { .. });
        if is_storing && self.has_replied() && self.contacts.iter().any(|it| it.is_queued(local)) {
            self.due = local.now.mono + local.config.retry_interval();
            return Ok(());
        }
        let is_awaited = |contact| self.is_silent(contact) && self.is_in_transit(local, contact);
        let is_over = self.has_replied() && !self.contacts.iter().any(is_awaited);
        if is_over || local.now.mono >= self.deadline {
            return self.finish(local);
        }
        self.due = self.next_due(local);
        if self.has_replied() {
            return Ok(());
        }
        self.add_stand_ins();
        self.ask_silent(local);
        self.advance(local)
    }

    /// Moves on as far as the answers so far allow.
    fn advance(&mut self, local: &mut Local) -> Result<(), StoreError> {
        if matches!(self.phase, Phase::Reading { .. })
            && !self.has_replied()
            && self.has_read_quorum()
            && self.partial.as_ref().is_some_and(|partial| !partial.is_decided(&self.record, local.passed()))
        {
            self.read_whole();
            self.ask_silent(local);
        }
        match &self.phase {
            Phase::Reading { update: None } if self.has_read_quorum() => self.respond(local, 0),
            Phase::Reading { update: Some(_) } if self.has_read_quorum() => {
                if let Some((writer, hint_for)) = self.choose_writer(local.id) {
                    self.apply_at(local, writer, hint_for);
                }
            }
            &Phase::Storing { changed } if self.stored() >= self.writes_needed => {
                self.respond(local, changed)
            }
            _ => {}
        }
        let is_waiting = self.client.is_some() || self.contacts.iter().any(|contact| self.is_silent(contact));
        if is_waiting { Ok(()) } else { self.finish(local) }
    }

    /// Forgets the answers so far, so that all replicas are asked again.
    fn read_whole(&mut self) {
        self.record = Record::default();
        self.names = None;
        self.partial = None;
        for contact in &mut self.contacts {
            contact.fetched = None;
            contact.asked = None;
        }
    }

    /// Stand-ins hold little, so they make a quorum by themselves only once every home replica is dead or late.
    fn has_read_quorum(&self) -> bool {
        let homes = || self.contacts.iter().filter(|contact| contact.hint_for().is_none());
        let has_home = homes().any(|home| home.fetched.is_some()) || homes().all(|home| home.is_late);
        self.fetched() >= self.reads_needed && has_home
    }

    /// Of those that have answered: a home replica if possible, and this node if possible.
    fn choose_writer(&self, own_id: NodeId) -> Option<(NodeId, Option<NodeId>)> {
        let answered = self.contacts.iter().filter(|contact| contact.fetched.is_some());
        let writer = answered.min_by_key(|contact| (contact.hint_for().is_some(), contact.node != own_id))?;
        Some((writer.node, writer.hint_for()))
    }

    fn apply_at(&mut self, local: &mut Local, writer: NodeId, hint_for: Option<NodeId>) {
        let before = std::mem::replace(&mut self.phase, Phase::Applying { writer });
        self.deadline = local.deadline();
        if let Phase::Reading { update: Some(update) } = before {
            let key = self.key.clone();
            let body = match self.part() {
                Some(seen) => Body::ApplyPart { key, seen, update, hint_for },
                None => Body::Apply { key, seen: self.record.clone(), update, hint_for },
            };
            local.send_now(writer, self.exchange, body);
        }
    }

    fn part(&self) -> Option<Part> {
        self.names.clone().map(|names| Part { names, record: self.record.clone() })
    }

    fn store_message(&self, hint_for: Option<NodeId>) -> Body {
        let key = self.key.clone();
        match self.part() {
            Some(part) => Body::StorePart { key, part, hint_for },
            None => Body::Store { key, record: self.record.clone(), hint_for },
        }
    }

    fn is_silent(&self, contact: &Contact) -> bool {
        match self.phase {
            Phase::Reading { .. } => contact.fetched.is_none(),
            Phase::Storing { .. } if self.has_replied() => !contact.has_stored,
            Phase::Storing { .. } => !contact.counts,
            Phase::Applying { .. } | Phase::Done => false,
        }
    }

    /// Whether the record may still be on its way to or from `contact`, because it is large or waits behind others.
    fn is_in_transit(&self, local: &Local, contact: &Contact) -> bool {
        let is_recent = |asked: Asked| local.now.mono < asked.last_at + transit_time(self.record.size());
        !contact.has_stored && (contact.asked.is_some_and(is_recent) || contact.is_queued(local))
    }

    fn ask_silent(&mut self, local: &mut Local) {
        for index in 0..self.contacts.len() {
            let contact = &self.contacts[index];
            if !self.is_silent(contact) || self.is_in_transit(local, contact) {
                continue;
            }
            let key = self.key.clone();
            let body = match (&self.phase, &self.partial) {
                (Phase::Reading { .. }, None) => Body::Fetch { key },
                (Phase::Reading { .. }, Some(it)) => Body::FetchPart { key, selection: it.selection.clone() },
                _ => self.store_message(contact.hint_for()),
            };
            local.send_now(contact.node, self.exchange, body);
            let first_at = contact.asked.map_or(local.now.mono, |asked| asked.first_at);
            self.contacts[index].asked = Some(Asked { first_at, last_at: local.now.mono });
        }
    }

    /// Adds a stand-in for each replica that has just become late.
    fn add_stand_ins(&mut self) {
        for index in 0..self.contacts.len() {
            if self.is_silent(&self.contacts[index])
                && !std::mem::replace(&mut self.contacts[index].is_late, true)
            {
                let home = self.contacts[index].home;
                self.contacts.extend(self.spares.pop().map(|node| Contact::new(node, home)));
            }
        }
    }

    /// Ends the operation without the answers that are still missing.
    pub fn finish(&mut self, local: &mut Local) -> Result<(), StoreError> {
        let unknown = RequestError::Unknown { needed: self.writes_needed, confirmed: self.stored() };
        match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Reading { .. } => {
                let error = RequestError::Unavailable { needed: self.reads_needed, reached: self.fetched() };
                self.reply(local, Err(error));
                self.repair_stale_homes(local);
            }
            Phase::Applying { .. } => self.reply(local, Err(unknown)),
            Phase::Storing { .. } => {
                self.reply(local, Err(unknown));
                self.hint_missed_homes(local)?;
            }
            Phase::Done => {}
        }
        Ok(())
    }

    fn repair_stale_homes(&self, local: &mut Local) {
        if !local.config.read_repair {
            return;
        }
        let digest = if self.names.is_some() {
            PartialRead::digest(&self.record)
        } else {
            self.record.digest(&self.key)
        };
        for contact in &self.contacts {
            if contact.hint_for().is_none() && contact.fetched.is_some_and(|fetched| fetched != digest) {
                local.counters.read_repairs += 1;
                local.send_now(contact.node, self.exchange, self.store_message(None));
            }
        }
    }

    /// Keeps a hint here for each home replica that neither has the write nor has a stand-in that does.
    fn hint_missed_homes(&self, local: &mut Local) -> Result<(), StoreError> {
        // A leaving node may have reported that it is drained. A row kept now would miss later deletes.
        if !local.ring.takes_data(local.id) {
            return Ok(());
        }
        for &home in &self.homes {
            let is_covered = self.contacts.iter().any(|contact| contact.home == home && contact.has_stored);
            if !is_covered && local.keeps_hints_for(home) {
                local.merge(&self.key, &self.record, self.names.as_ref())?;
                local.hint(home, &self.key)?;
            }
        }
        Ok(())
    }

    fn respond(&mut self, local: &mut Local, changed: u64) {
        if self.client.is_some() {
            let context = match self.names {
                Some(_) => Bytes::new(),
                None => local.signer.sign(&self.key, &Context::of(&self.record)),
            };
            let mut record = self.record.clone();
            record.expire(local.passed());
            // The key may have been reported absent before a restart.
            let is_in_doubt =
                self.writes_needed == 0 && record.is_due(local.expiry.latest.unwrap_or(local.now.wall));
            let response = Response { record, context, changed, count: None };
            self.reply(local, if is_in_doubt { Err(RequestError::UncheckedClock) } else { Ok(response) });
        }
    }

    /// Does nothing if the client has its reply already.
    fn reply(&mut self, local: &mut Local, result: Result<Response, RequestError>) {
        if let Some(client) = self.client.take() {
            local.outbox.reply(client, result);
        }
    }

    fn mark_stored(&mut self, node: NodeId, counts: bool) {
        self.contacts
            .iter_mut()
            .filter(|contact| contact.node == node)
            .for_each(|contact| (contact.has_stored, contact.counts) = (true, counts));
    }

    fn fetched(&self) -> usize {
        self.contacts.iter().filter(|contact| contact.fetched.is_some()).count()
    }

    /// Joining replicas count only once every replica has the record. Otherwise W = N could not be met during a join.
    fn stored(&self) -> usize {
        let copies = self.contacts.iter().filter(|contact| contact.has_stored).count();
        if copies >= self.homes.len() {
            copies
        } else {
            self.contacts.iter().filter(|contact| contact.counts).count()
        }
    }

    fn next_due(&self, local: &Local) -> Time {
        self.deadline.min(local.now.mono + local.config.retry_interval())
    }
}
