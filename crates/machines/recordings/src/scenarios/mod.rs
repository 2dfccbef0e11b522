//! Makes the logs that a release records. They may change freely: only what was recorded is replayed.

pub mod kv;
pub mod redis;
pub mod znodes;

use bytes::Bytes;
use state_machine::mirror::Bump;
use state_machine::{Applier, StateMachine, Version};
use types::{Batch, Command, SessionId, WallTime, Wire};

use crate::players::{Player, apply};

/// A log that begins on an empty machine.
pub struct Scenario {
    pub name: String,
    pub entries: Vec<Bytes>,
}

/// Writes a scenario, and applies it meanwhile, so that a command can depend on the state.
struct Writer<M> {
    scenario: Scenario,
    applier: Applier<M>,
    now_ms: i64,
    /// Of the next command in the session.
    number: u64,
}

const SESSION: SessionId = SessionId(1);

impl<M: StateMachine> Writer<M> {
    fn new<P: Player<Machine = M>>(name: &str) -> Writer<M> {
        Writer::at::<P>(name, Version::SUPPORTED)
    }

    fn at<P: Player<Machine = M>>(name: &str, version: Version) -> Writer<M> {
        let scenario = Scenario { name: name.to_owned(), entries: Vec::new() };
        let mut writer = Writer { scenario, applier: P::empty(), now_ms: 1_800_000_000_000, number: 0 };
        writer.append([Bytes::new()]);
        // What version 1 skips: a retry, a command outside a session, and bytes that are no command or no entry.
        writer.append([Bytes::new(), Bytes::from_static(&[0xfe, 1])]);
        let skipped = |session| Command { session, number: 1, acked_below: 0, body: Bytes::new() };
        writer.append_batch(vec![skipped(SESSION), skipped(SessionId(2))]);
        writer.append_payload(Bytes::from_static(b"?"));
        writer.append([version.to_command()]);
        writer
    }

    /// Appends an entry with one command.
    fn run(&mut self, command: &M::Command) -> M::Reply {
        self.append([command.to_bytes()]).pop().expect("the session is open")
    }

    /// Appends the entry by which a repair raises the counters. The first rises to its floor, and a later one by its distance.
    fn fork(&mut self) {
        self.append([Bump { by: 1000, at_least: 1 << 40 }.to_command()]);
    }

    /// Appends an entry with these commands.
    fn append(&mut self, bodies: impl IntoIterator<Item = Bytes>) -> Vec<M::Reply> {
        let numbered = |(body, number)| Command { session: SESSION, number, acked_below: 0, body };
        let commands: Vec<_> = bodies.into_iter().zip(self.number..).map(numbered).collect();
        self.number += commands.len() as u64;
        self.append_batch(commands)
    }

    fn append_batch(&mut self, commands: Vec<Command>) -> Vec<M::Reply> {
        self.append_payload(Batch { wall: WallTime(self.now_ms), commands }.to_bytes())
    }

    fn append_payload(&mut self, payload: Bytes) -> Vec<M::Reply> {
        let output = apply(&mut self.applier, &payload).expect("a machine in memory does not fail");
        self.scenario.entries.push(payload);
        output.replies
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}
