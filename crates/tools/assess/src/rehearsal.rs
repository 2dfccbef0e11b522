//! The state machine of a Redis keyspace, in this process. It shows what a member would refuse, and what the data would take there.

use bytes::Bytes;
use redis_machine::{Batch, Machine, Request, memcached};
use state_machine::{Applier, Content, Header, StateMachine, Version};
use types::{Command, Epoch, SessionId, WallTime, Wire};

/// Any time in the past, so that nothing expires.
const NOW: WallTime = WallTime(1_700_000_000_000);

pub(crate) struct Rehearsal {
    applier: Applier<Machine>,
    next_number: u64,
}

impl Rehearsal {
    /// An empty keyspace at the newest cluster version.
    pub(crate) fn new() -> Rehearsal {
        let mut rehearsal =
            Rehearsal { applier: Applier::new(Machine::default(), Header::default()), next_number: 0 };
        // The first command opens the session.
        rehearsal.apply(Bytes::new());
        rehearsal.apply(Version::SUPPORTED.to_command());
        rehearsal
    }

    /// Returns the encoded reply, or the text of an error. That may repeat arguments.
    pub(crate) fn run(&mut self, args: &[&[u8]]) -> Result<Vec<u8>, String> {
        let mut batch = Batch::default();
        batch.commands.push(args);
        let reply = self.apply(Request::Batch(batch).to_bytes());
        match reply.strip_prefix(b"-") {
            Some(error) => Err(String::from_utf8_lossy(error.trim_ascii_end()).into_owned()),
            None => Ok(reply),
        }
    }

    pub(crate) fn store_item(&mut self, key: Bytes, value: Bytes) {
        let store = memcached::Store {
            mode: memcached::Mode::Set,
            value,
            flags: 0,
            expiry: memcached::Expiry(0),
            cas: None,
            invalidates: false,
        };
        let operations = vec![memcached::Operation { key, action: memcached::Action::Store(store) }];
        self.apply(Request::Memcached(memcached::Batch { operations, ..Default::default() }).to_bytes());
    }

    /// Deletes all keys, and returns how much memory they took.
    pub(crate) fn weigh_and_clear(&mut self) -> u64 {
        let reader = self.applier.machine().reader();
        let before = reader.used_memory();
        self.run(&[b"flushall"]).expect("nothing forbids a flush");
        before.saturating_sub(reader.used_memory())
    }

    fn apply(&mut self, body: Bytes) -> Vec<u8> {
        let number = self.next_number;
        self.next_number += 1;
        let command = Command { session: SessionId(1), number, acked_below: number, body };
        let entry = Content::Commands(types::Batch { wall: NOW, commands: vec![command] }.to_bytes());
        let slot = self.applier.applied().0.next();
        let mut output = self.applier.apply(slot, &[(Epoch::default(), entry)]).expect("it has no disk");
        output.replies.pop().map(|outcome| outcome.replies).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_weighs_a_little_more_than_its_value() {
        let mut rehearsal = Rehearsal::new();
        rehearsal.run(&[b"set", b"k", &[b'v'; 1000]]).unwrap();
        assert!((1000..1200).contains(&rehearsal.weigh_and_clear()));
        rehearsal.store_item("k".into(), vec![0; 1000].into());
        assert!((1000..1400).contains(&rehearsal.weigh_and_clear()));
        assert_eq!(rehearsal.weigh_and_clear(), 0);
    }
}
