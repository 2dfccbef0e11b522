//! A replica that a test feeds with entries.

use std::sync::Arc;

use bytes::Bytes;
use redis_machine::{
    Batch, ClientId, EventKind, Machine, Origin, Outcome, Reader, Refusal, Request, ScriptRun,
};
use state_machine::{Applier, Content, Header, StateMachine, Version};
use types::{Command, Epoch, SessionId, WallTime, Wire};

pub fn client(member: u64, number: u64) -> ClientId {
    ClientId { origin: Origin { member, incarnation: 1 }, number }
}

pub fn batch(client: ClientId, commands: &[Vec<&str>]) -> Batch {
    let mut batch = Batch { client, ..Batch::default() };
    commands
        .iter()
        .for_each(|args| batch.commands.push(&args.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>()));
    batch
}

/// Commands that are separated by semicolons, with arguments that are separated by spaces.
pub fn lines(client: ClientId, lines: &str) -> Batch {
    batch(client, &lines.split("; ").map(|line| line.split(' ').collect()).collect::<Vec<_>>())
}

/// Replies with spaces for line breaks.
pub fn text(replies: &[u8]) -> String {
    String::from_utf8_lossy(replies).trim_end().replace("\r\n", " ")
}

pub struct Replica {
    pub applier: Applier<Machine>,
    pub now_ms: i64,
    pub quota_bytes: u64,
    /// Of the last entry.
    pub events: Vec<EventKind>,
    number: u64,
}

impl Replica {
    pub fn new() -> Replica {
        Replica::at(Version::SUPPORTED)
    }

    pub fn at(version: Version) -> Replica {
        let applier = Applier::new(Machine::default(), Header::default());
        let mut replica =
            Replica { applier, now_ms: 1_700_000_000_000, quota_bytes: 0, events: Vec::new(), number: 0 };
        replica.append(Bytes::new());
        replica.raise(version);
        replica
    }

    pub fn apply(&mut self, request: &Request) -> Outcome {
        self.append(request.to_bytes()).expect("the session is open")
    }

    /// Applies an entry with the empty command.
    pub fn skip_entry(&mut self) {
        self.append(Bytes::new());
    }

    pub fn run_as(&mut self, client: ClientId, commands: &str) -> String {
        self.run_batch(lines(client, commands))
    }

    pub fn run_batch(&mut self, batch: Batch) -> String {
        let batch = Batch { quota_bytes: self.quota_bytes, ..batch };
        let mut outcome = self.apply(&Request::Batch(batch.clone()));
        while let Some(Refusal::LongScript(id)) = outcome.refusal {
            let run = self.run_detached(id);
            for step in run.steps {
                assert_eq!(self.apply(&Request::Script(step)).refusal, None);
            }
            outcome.append(run.outcome);
            if let Some(rest) = batch.rest_after(&outcome) {
                outcome.append(self.apply(&Request::Batch(rest)));
            }
        }
        text(&outcome.replies)
    }

    pub fn run_detached(&self, id: u64) -> ScriptRun {
        let script = self.reader().lock().long_script(id).expect("the shard is held");
        script.run(Arc::default())
    }

    pub fn reader(&self) -> Reader {
        self.applier.machine().reader()
    }

    pub fn used_memory(&self) -> u64 {
        self.reader().used_memory()
    }

    pub fn run(&mut self, commands: &str) -> String {
        self.run_as(client(1, 1), commands)
    }

    pub fn eval(&mut self, script: &str) -> String {
        self.run_batch(batch(client(1, 1), &[vec!["eval", script, "0"]]))
    }

    /// Reads beside the log; `None` if the machine sends the read through it.
    pub fn read(&self, commands: &str, now_ms: i64) -> Option<String> {
        self.applier
            .machine()
            .reader()
            .lock()
            .read(&lines(client(1, 1), commands), now_ms, 0)
            .map(|outcome| text(&outcome.replies))
    }

    pub fn digest(&self) -> u128 {
        self.applier
            .checkpoint()
            .expect("in memory")
            .digest(|_| true)
            .expect("in memory")
            .expect("not cancelled")
    }

    /// A new replica with this one's checkpoint.
    pub fn restored(&self) -> Replica {
        let mut writer = self.applier.checkpoint().expect("in memory").with_chunk_bytes(1 << 10);
        let chunks: Vec<_> = (0..)
            .map_while(|index| writer.chunk(index).expect("in memory"))
            .map(|(chunk, _)| chunk)
            .collect();
        let mut applier = Applier::new(Machine::default(), Header::default());
        applier.install(writer.at(), &mut |index: u64| chunks.get(index as usize).cloned()).expect("intact");
        Replica { applier, events: Vec::new(), ..*self }
    }

    pub fn raise(&mut self, version: Version) {
        self.append(version.to_command());
    }

    fn append(&mut self, body: Bytes) -> Option<Outcome> {
        let command = Command { session: SessionId(1), number: self.number, acked_below: self.number, body };
        let entry = types::Batch { wall: WallTime(self.now_ms), commands: vec![command] };
        let slot = self.applier.applied().0.next();
        let mut output = self
            .applier
            .apply(slot, &[(Epoch::default(), Content::Commands(entry.to_bytes()))])
            .expect("in memory");
        self.number += 1;
        self.events = output.changes.into_iter().map(|event| event.kind).collect();
        output.replies.pop()
    }
}
