//! The state machine of a Redis keyspace, fed with log entries as a replica is.

use std::fmt;

use bytes::Bytes;
use redis_machine::{Batch, Machine, Outcome, Request};
use state_machine::{Applier, Content, Header, StateMachine, Version};
use types::{Command, Epoch, SessionId, WallTime, Wire};

/// The Unix time at which a demo begins.
const START_MS: i64 = 1_800_000_000_000;

pub struct Shard {
    applier: Applier<Machine>,
    commands: u64,
    /// Since the demo began.
    pub now_ms: u64,
}

/// An answer in Redis' protocol. A number, a status and an error are texts.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    Nil,
    Text(String),
    List(Vec<Reply>),
}

impl Shard {
    pub fn new() -> Shard {
        let mut shard =
            Shard { applier: Applier::new(Machine::default(), Header::default()), commands: 0, now_ms: 0 };
        // The first command opens the session.
        shard.append(Bytes::new());
        shard.append(Version::SUPPORTED.to_command());
        shard
    }

    /// Runs a command whose arguments are separated by spaces.
    pub fn run(&mut self, command: &str) -> Reply {
        let mut batch = Batch::default();
        batch.commands.push(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
        let replies = self.append(Request::Batch(batch).to_bytes()).expect("the session is open").replies;
        Reply::read(&mut String::from_utf8_lossy(&replies).split("\r\n"))
    }

    pub fn used_bytes(&self) -> u64 {
        self.applier.machine().reader().used_memory()
    }

    fn append(&mut self, body: Bytes) -> Option<Outcome> {
        let command =
            Command { session: SessionId(1), number: self.commands, acked_below: self.commands, body };
        self.commands += 1;
        let entry =
            types::Batch { wall: WallTime(START_MS + self.now_ms.cast_signed()), commands: vec![command] };
        let slot = self.applier.applied().0.next();
        let output = self.applier.apply(slot, &[(Epoch::default(), Content::Commands(entry.to_bytes()))]);
        output.expect("a machine in memory does not fail").replies.pop()
    }
}

impl Reply {
    /// No value of a demo has a line break.
    fn read(lines: &mut dyn Iterator<Item = &str>) -> Reply {
        match lines.next().and_then(|line| line.split_at_checked(1)) {
            None | Some(("$" | "*", "-1")) => Reply::Nil,
            Some(("$", _)) => Reply::Text(lines.next().unwrap_or_default().to_owned()),
            Some(("*", count)) => {
                Reply::List((0..count.parse().unwrap_or(0_usize)).map(|_| Reply::read(lines)).collect())
            }
            Some((_, text)) => Reply::Text(text.to_owned()),
        }
    }

    pub fn items(&self) -> &[Reply] {
        match self {
            Reply::List(items) => items,
            _ => &[],
        }
    }

    /// The part that these indexes lead to, or nil.
    pub fn at(&self, path: &[usize]) -> &Reply {
        path.iter().fold(self, |reply, index| reply.items().get(*index).unwrap_or(&Reply::Nil))
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Nil => f.write_str("nothing"),
            Reply::Text(text) => f.write_str(text),
            Reply::List(items) => f.write_str(&Vec::from_iter(items.iter().map(Reply::to_string)).join(" ")),
        }
    }
}
