//! What clients ask. Every value and every member of the set is written once, so that the oracle can follow it.

use std::collections::BTreeMap;
use std::ops::Range;

use anti_entropy::{Field, Record, Request, Response, Scope, Update, Value};
use bytes::Bytes;
use sim_kernel::schedule;
use types::{NodeId, Rng, Time};

use crate::environment::{Scheduled, true_wall};

/// Two clients put it, each with the context of its own last put. The lab shows it.
pub(super) const CART: &str = "cart";
pub(super) const COUNTER: &str = "counter";
const SET: &str = "set";
/// A last-writer-wins string.
pub(super) const STRING: &str = "string";
/// Read, put and deleted by all, with contexts.
const REGISTERS: [&str; 2] = ["a", "b"];
/// Counters that are reset and deleted: a key, and a field of a hash. Each increment is another power of two, so a sum names its increments.
pub(super) const GAUGE: &str = "gauge";
pub(super) const HASH: &str = "hash";
const FIELD: Bytes = Bytes::from_static(b"count");
/// A set that expires: see `session`.
pub(super) const SESSION: &str = "session";
pub(super) const KEYS: [&str; 9] =
    [CART, COUNTER, SET, STRING, REGISTERS[0], REGISTERS[1], GAUGE, HASH, SESSION];

const SECOND: u64 = 1_000_000_000;
pub(super) const SHORT_DEADLINE: Time = Time(4 * SECOND);
/// Until then clients set the short deadline. Afterwards, and until the second time, they may extend it.
const SHORTENING_ENDS: Time = Time(2 * SECOND);
const SESSION_WRITES_END: Time = Time(7 * SECOND / 2);
/// How many powers of two each client has for each counter.
const POWERS_PER_CLIENT: u64 = 12;

/// A request, and what it means for the oracle.
pub(super) struct Call {
    pub key: &'static str,
    pub update: Option<Update>,
    /// The value or member that it adds.
    pub adds: Option<Bytes>,
    /// The values or members that it removes.
    pub removes: Vec<Bytes>,
    /// It removes all that its replicas hold, which the client does not know.
    pub is_blind_reset: bool,
    /// The one member that a read asks for.
    pub asks_for: Option<Bytes>,
    /// It adds to the session, and was sent after the short deadline.
    pub is_late: bool,
}

impl Call {
    pub fn request(&self) -> Request {
        let scope = match &self.asks_for {
            Some(member) => Scope::Members(vec![member.clone()]),
            None if self.key == HASH => Scope::Fields(vec![FIELD]),
            None => Scope::Whole,
        };
        Request {
            update: self.update.clone(),
            scope,
            ..Request::read(Bytes::from_static(self.key.as_bytes()))
        }
    }

    pub fn verb(&self) -> &'static str {
        match self.update {
            None => "get",
            Some(Update::Put { .. }) => "put",
            Some(Update::Delete { .. }) => "delete",
            Some(Update::Expire { .. }) => "expire",
            Some(Update::Set { .. } | Update::SetFields { .. }) => "set",
            Some(Update::Increment { .. }) => "increment",
            Some(Update::AddMembers { .. }) => "add",
            Some(_) => "remove",
        }
    }
}

/// The siblings of a string, or the members of a set.
pub(super) fn contents(record: &Record) -> Vec<Bytes> {
    match record.value() {
        Some(Value::Set(members)) => members.into_iter().collect(),
        _ => record.siblings(),
    }
}

/// As [`contents`], but the increments of a counter that is reset.
pub(super) fn contents_of(key: &str, record: &Record) -> Vec<Bytes> {
    let sum = match (key, record.value()) {
        (GAUGE, Some(Value::String(sum))) => sum,
        (HASH, Some(Value::Hash(mut fields))) => fields.remove(&FIELD).unwrap_or_default(),
        _ => return contents(record),
    };
    let sum = if sum.is_empty() { 0 } else { String::from_utf8_lossy(&sum).parse().unwrap_or(u64::MAX) };
    (0..u64::BITS.into())
        .filter(|power| sum >> power & 1 == 1)
        .map(|power| increment_name(key, power))
        .collect()
}

fn increment_name(key: &str, power: u64) -> Bytes {
    format!("{key}+2^{power}").into()
}

/// One node's client. It outlives the node's crashes.
pub(super) struct Client {
    rng: Rng,
    writes_cart: bool,
    /// The powers of two that it has left for `GAUGE` and for `HASH`.
    powers: [Range<u64>; 2],
    /// For each key, the contents and the context of its last answer.
    seen: BTreeMap<&'static str, (Vec<Bytes>, Bytes)>,
}

impl Client {
    pub fn new(rng: Rng, node: NodeId, writes_cart: bool) -> Client {
        let powers = (node.0 - 1) * POWERS_PER_CLIENT..(node.0 * POWERS_PER_CLIENT).min(62);
        Client { rng, writes_cart, powers: [powers.clone(), powers], seen: BTreeMap::new() }
    }

    /// Milliseconds until its next request.
    pub fn think_time(&mut self) -> u64 {
        self.rng.between(20, 500)
    }

    /// `number` is unique in the run.
    pub fn next_call(&mut self, number: u64) -> Call {
        let fresh = Bytes::from(format!("v{number}"));
        if self.writes_cart && self.rng.below(2) == 0 {
            return self.put(CART, fresh);
        }
        let register = REGISTERS[self.rng.below(2) as usize];
        match self.rng.below(16) {
            0..=2 => plain(register, None),
            3..=6 => self.put(register, fresh),
            7..=9 => self.delete(register),
            10 => plain(COUNTER, Some(Update::Increment { field: None, by: 1 })),
            11 => plain(STRING, Some(Update::Set { value: fresh })),
            12 => Call {
                adds: Some(fresh.clone()),
                ..plain(SET, Some(Update::AddMembers { members: vec![fresh] }))
            },
            13 => self.remove_member(),
            14 => plain(SET, None),
            _ => plain(COUNTER, None),
        }
    }

    /// As [`Client::next_call`], with the requests that need deltas.
    pub fn next_call_with_deltas(&mut self, number: u64, now: Time, has_late_writes: bool) -> Call {
        match self.rng.below(8) {
            0..=2 => self.next_call(number),
            3 | 4 if now < SESSION_WRITES_END => self.write_session(number, now),
            3 => plain(SESSION, None),
            4 | 5 if has_late_writes && now > SHORT_DEADLINE => {
                Call { is_late: true, ..add_to_session(number) }
            }
            4 => {
                let asks_for = self.seen.get(SET).and_then(|(members, _)| self.rng.pick(members)).cloned();
                Call { asks_for, ..plain(SET, None) }
            }
            _ => self.use_counter(number),
        }
    }

    fn write_session(&mut self, number: u64, now: Time) -> Call {
        let expire = |at: Option<Time>| plain(SESSION, Some(Update::Expire { at: at.map(true_wall) }));
        match self.rng.below(10) {
            0..=3 if now < SHORTENING_ENDS => expire(Some(SHORT_DEADLINE)),
            0 => expire(Some(Time(3600 * SECOND))),
            1 => expire(None),
            _ => add_to_session(number),
        }
    }

    fn use_counter(&mut self, number: u64) -> Call {
        let index = self.rng.below(2) as usize;
        let key = [GAUGE, HASH][index];
        let zero = Bytes::from_static(b"0");
        let reset = |update| Call { is_blind_reset: true, ..plain(key, Some(update)) };
        let set_field = |name| Update::SetFields { fields: vec![Field { name, value: zero.clone() }] };
        match (key, self.rng.below(16)) {
            (_, 0..=8) => match self.powers[index].next() {
                Some(power) => {
                    let update = Update::Increment { field: (key == HASH).then_some(FIELD), by: 1 << power };
                    Call { adds: Some(increment_name(key, power)), ..plain(key, Some(update)) }
                }
                None => plain(key, None),
            },
            (_, 9) => reset(Update::Delete { context: None }),
            (GAUGE, 10) => reset(Update::Set { value: zero.clone() }),
            (GAUGE, 11..=13) => self.delete(GAUGE),
            (HASH, 10) => reset(set_field(FIELD)),
            (HASH, 11) => reset(Update::RemoveFields { names: vec![FIELD] }),
            (HASH, 12 | 13) => plain(HASH, Some(set_field(format!("f{number}").into()))),
            _ => plain(key, None),
        }
    }

    /// A scheduled write passes the context of this client's last answer, as its other writes do.
    pub fn scheduled_call(&self, Scheduled { request, value, .. }: Scheduled) -> Call {
        match request {
            schedule::Request::Write { key } => self.put(key, value.into()),
            schedule::Request::Read { key } => plain(key, None),
            other => unreachable!("an eventual keyspace takes no {other:?}"),
        }
    }

    pub fn learn(&mut self, key: &'static str, response: &Response) {
        // The answer is only a part of the set, so the members that it lacks may still be there.
        if key == SET && response.context.is_empty() {
            let (members, _) = self.seen.entry(SET).or_default();
            let shown = contents(&response.record);
            members.retain(|member| !shown.contains(member));
            return members.extend(shown);
        }
        self.seen.insert(key, (contents_of(key, &response.record), response.context.clone()));
    }

    fn put(&self, key: &'static str, value: Bytes) -> Call {
        let (removes, context) = self.seen.get(key).cloned().unzip();
        Call {
            adds: Some(value.clone()),
            removes: removes.unwrap_or_default(),
            ..plain(key, Some(Update::Put { value, context }))
        }
    }

    /// Reads instead if it has seen nothing to delete.
    fn delete(&self, key: &'static str) -> Call {
        match self.seen.get(key).cloned() {
            Some((removes, context)) => {
                Call { removes, ..plain(key, Some(Update::Delete { context: Some(context) })) }
            }
            None => plain(key, None),
        }
    }

    fn remove_member(&mut self) -> Call {
        match self.seen.get(SET).and_then(|(members, _)| self.rng.pick(members)) {
            Some(member) => {
                let members = vec![member.clone()];
                Call { removes: members.clone(), ..plain(SET, Some(Update::RemoveMembers { members })) }
            }
            None => plain(SET, None),
        }
    }
}

fn add_to_session(number: u64) -> Call {
    let member = Bytes::from(format!("v{number}"));
    Call { adds: Some(member.clone()), ..plain(SESSION, Some(Update::AddMembers { members: vec![member] })) }
}

pub(super) fn plain(key: &'static str, update: Option<Update>) -> Call {
    Call {
        key,
        update,
        adds: None,
        removes: Vec::new(),
        is_blind_reset: false,
        asks_for: None,
        is_late: false,
    }
}
