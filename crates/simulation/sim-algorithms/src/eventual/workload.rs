//! What clients ask. Every value and every member of the set is written once, so that the oracle can follow it.

use std::collections::BTreeMap;

use anti_entropy::{Record, Request, Response, Update, Value};
use bytes::Bytes;
use sim_kernel::schedule;
use types::Rng;

use crate::environment::Scheduled;

/// Two clients put it, each with the context of its own last put. The lab shows it.
pub(super) const CART: &str = "cart";
pub(super) const COUNTER: &str = "counter";
const SET: &str = "set";
/// A last-writer-wins string.
pub(super) const STRING: &str = "string";
/// Read, put and deleted by all, with contexts.
const REGISTERS: [&str; 2] = ["a", "b"];
pub(super) const KEYS: [&str; 6] = [CART, COUNTER, SET, STRING, REGISTERS[0], REGISTERS[1]];

/// A request, and what it means for the oracle.
pub(super) struct Call {
    pub key: &'static str,
    pub update: Option<Update>,
    /// The value or member that it adds.
    pub adds: Option<Bytes>,
    /// The values or members that it removes.
    pub removes: Vec<Bytes>,
}

impl Call {
    pub fn request(&self) -> Request {
        Request { update: self.update.clone(), ..Request::read(Bytes::from_static(self.key.as_bytes())) }
    }

    pub fn verb(&self) -> &'static str {
        match self.update {
            None => "get",
            Some(Update::Put { .. }) => "put",
            Some(Update::Delete { .. }) => "delete",
            Some(Update::Set { .. }) => "set",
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

/// One node's client. It outlives the node's crashes.
pub(super) struct Client {
    rng: Rng,
    writes_cart: bool,
    /// For each key, the contents and the context of its last answer.
    seen: BTreeMap<&'static str, (Vec<Bytes>, Bytes)>,
}

impl Client {
    pub fn new(rng: Rng, writes_cart: bool) -> Client {
        Client { rng, writes_cart, seen: BTreeMap::new() }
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

    /// A scheduled write passes the context of this client's last answer, as its other writes do.
    pub fn scheduled_call(&self, Scheduled { request, value, .. }: Scheduled) -> Call {
        match request {
            schedule::Request::Write { key } => self.put(key, value.into()),
            schedule::Request::Read { key } => plain(key, None),
            other => unreachable!("an eventual keyspace takes no {other:?}"),
        }
    }

    pub fn learn(&mut self, key: &'static str, response: &Response) {
        self.seen.insert(key, (contents(&response.record), response.context.clone()));
    }

    fn put(&self, key: &'static str, value: Bytes) -> Call {
        let (removes, context) = self.seen.get(key).cloned().unzip();
        Call {
            key,
            adds: Some(value.clone()),
            update: Some(Update::Put { value, context }),
            removes: removes.unwrap_or_default(),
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

fn plain(key: &'static str, update: Option<Update>) -> Call {
    Call { key, update, adds: None, removes: Vec::new() }
}
