//! What the clients saw, and the sequential model of string keys that it is checked against.
//!
//! Clocks are wrong in these runs, so the model lets a key with a time to live expire, or be evicted, at any moment. It must then stay gone.
//!
//! An operation in the log counts as answered as soon as any replica has executed it, since that replica could answer it. So no outcome
//! is unknown: one that was never executed had no effect.

use std::hash::Hash;

use checker::{Explanation, Model, ModelOp};
use event_schema::OpId;
use types::Fingerprinter;

use super::workload::{Call, KEYS, key_name};

#[derive(Default)]
pub(super) struct History {
    operations: Vec<Operation>,
    /// Orders invocations and replies.
    clock: u64,
}

struct Operation {
    call: Call,
    invoked: u64,
    /// When it was answered, and the reply in RESP2.
    reply: Option<(u64, String)>,
}

impl History {
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    pub fn call(&self, op: usize) -> &Call {
        &self.operations[op].call
    }

    /// Returns the operation's number.
    pub fn invoke(&mut self, call: Call) -> usize {
        self.clock += 1;
        self.operations.push(Operation { call, invoked: self.clock, reply: None });
        self.operations.len() - 1
    }

    /// The first answer counts.
    pub fn answer(&mut self, op: usize, reply: String) {
        self.clock += 1;
        self.operations[op].reply.get_or_insert((self.clock, reply));
    }

    /// Whether a write from number `first` on was answered.
    pub fn has_answered_write(&self, first: usize) -> bool {
        self.operations[first..]
            .iter()
            .any(|operation| !operation.call.is_read() && operation.reply.is_some())
    }

    pub fn answered(&self) -> u64 {
        self.operations.iter().filter(|operation| operation.reply.is_some()).count() as u64
    }

    pub fn model(&self) -> impl Model {
        Strings { operations: &self.operations, state: State::default(), undo: Vec::new() }
    }
}

type State = [Option<Value>; KEYS as usize];

#[derive(Clone, Hash)]
struct Value {
    text: String,
    may_expire: bool,
}

struct Strings<'h> {
    operations: &'h [Operation],
    state: State,
    undo: Vec<State>,
}

impl Strings<'_> {
    /// The next state and the reply, if those of the call's keys expire first whose position is a bit of `expiring`.
    fn execute(&self, call: &Call, expiring: u8) -> (State, String) {
        let mut state = self.state.clone();
        for (position, key) in call.keys().iter().enumerate() {
            state[*key as usize].take_if(|value| value.may_expire && expiring >> position & 1 == 1);
        }
        let mut set = |key: &u32, text: &String, may_expire| {
            state[*key as usize] = Some(Value { text: text.clone(), may_expire })
        };
        let reply = match call {
            Call::Set { key, value, ttl_ms } => {
                set(key, value, ttl_ms.is_some());
                "+OK\r\n".to_owned()
            }
            Call::SetBoth { keys, value } => {
                keys.iter().for_each(|key| set(key, value, false));
                "+OK\r\n".to_owned()
            }
            Call::Append { key, value } => {
                let held =
                    state[*key as usize].get_or_insert(Value { text: String::new(), may_expire: false });
                held.text.push_str(value);
                format!(":{}\r\n", held.text.len())
            }
            Call::Get { keys } => {
                let bulk = |key: &u32| match &state[*key as usize] {
                    Some(Value { text, .. }) => format!("${}\r\n{text}\r\n", text.len()),
                    None => "$-1\r\n".to_owned(),
                };
                format!("*{}\r\n{}", keys.len(), keys.iter().map(bulk).collect::<String>())
            }
            Call::Push { .. } | Call::Pop | Call::Unjudged(_) => {
                unreachable!("it has no keys, so the search leaves it out")
            }
        };
        (state, reply)
    }
}

impl Model for Strings<'_> {
    fn operations(&self) -> Vec<ModelOp> {
        let describe = |Operation { call, invoked, reply, .. }: &Operation| ModelOp {
            // A read that finds a key gone may be what expires it.
            is_read: call.is_read() && reply.as_ref().is_some_and(|(_, reply)| !reply.contains("$-1")),
            ..ModelOp::new(*invoked, reply.as_ref().map(|(returned, _)| *returned))
        };
        self.operations.iter().map(describe).collect()
    }

    fn key_count(&self) -> usize {
        KEYS as usize
    }

    fn keys(&self, op: usize) -> impl Iterator<Item = u32> {
        let Operation { call, reply, .. } = &self.operations[op];
        call.keys().iter().copied().filter(move |_| reply.is_some())
    }

    fn key_name(&self, key: u32) -> String {
        key_name(key)
    }

    fn apply(&mut self, op: usize, _: u8) -> bool {
        let Operation { call, reply: Some((_, reply)), .. } = &self.operations[op] else { return false };
        // As few expiries as explain the reply: the others can still happen later.
        let mut candidates = (0..1 << call.keys().len()).map(|expiring| self.execute(call, expiring));
        let Some((state, _)) = candidates.find(|(_, expected)| expected == reply) else { return false };
        self.undo.push(std::mem::replace(&mut self.state, state));
        true
    }

    fn undo(&mut self) {
        self.state = self.undo.pop().expect("an operation was applied");
    }

    fn digest(&self) -> u128 {
        let mut digest = Fingerprinter::default();
        self.state.hash(&mut digest);
        digest.finish128()
    }

    fn explain(&mut self, stuck: usize, order: &[usize], _: impl Iterator<Item = usize>) -> Explanation {
        let Operation { call, reply, .. } = &self.operations[stuck];
        let writes = |op: &&usize| {
            !self.operations[**op].call.is_read() && self.keys(**op).any(|key| call.keys().contains(&key))
        };
        Explanation {
            expected: format!("{:?} for {}", self.execute(call, 0).1, call.words().join(" ")),
            found: format!("{:?}", reply.as_ref().map_or("", |(_, reply)| reply)),
            ops: [&stuck]
                .into_iter()
                .chain(order.iter().rev().find(writes))
                .map(|op| OpId(*op as u64))
                .collect(),
        }
    }

    fn commit(&mut self) {
        self.undo.clear();
    }
}
