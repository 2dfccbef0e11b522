//! A connection's subscriptions to Sentinel's events.

use std::collections::BTreeSet;

use redis_machine::{Commands, Error, Glob, Output, Result};

use super::events::Event;

/// Sentinel has a few dozen channels.
const NAMES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    channels: BTreeSet<Vec<u8>>,
    patterns: BTreeSet<Vec<u8>>,
}

/// Whether a channel or a pattern on the keyspace's port is meant for Sentinel's events. A `*` may be an application's.
pub(crate) fn may_name_event(name: &[u8]) -> bool {
    matches!(name.first(), Some(b'+' | b'-' | b'['))
}

impl Subscriptions {
    /// Those of the subscriptions in `commands` that are meant for events. With `has_any_pattern`, every pattern is.
    pub(super) fn to_events_among(commands: &Commands, has_any_pattern: bool) -> Subscriptions {
        let mut wanted = Subscriptions::default();
        let mut cursor = commands.cursor();
        let mut args = Vec::new();
        while cursor.read(&mut args) {
            match args[..] {
                [b"subscribe", name] if may_name_event(name) => wanted.channels.insert(name.to_vec()),
                [b"psubscribe", name] if has_any_pattern || may_name_event(name) => {
                    wanted.patterns.insert(name.to_vec())
                }
                _ => continue,
            };
        }
        wanted
    }

    /// As `CLIENT LIST` counts them: channels, patterns and shard channels.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [self.channels.len(), self.patterns.len(), 0]
    }

    pub(super) fn count(&self) -> usize {
        self.channels.len() + self.patterns.len()
    }

    /// Runs `SUBSCRIBE` or `PSUBSCRIBE`, named in lower case.
    pub(super) fn add(&mut self, command: &str, names: &[&[u8]], out: &mut Output) -> Result {
        if self.count() + names.len() > NAMES_MAX || names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return Err(Error::new(format_args!(
                "a Sentinel's client may have {NAMES_MAX} subscriptions of up to {NAME_BYTES_MAX} bytes"
            )));
        }
        for name in names {
            self.names_of(command).insert(name.to_vec());
            self.confirm(command, Some(name), out);
        }
        Ok(())
    }

    /// Runs `UNSUBSCRIBE` or `PUNSUBSCRIBE`, named in lower case.
    pub(super) fn remove(&mut self, command: &str, names: &[&[u8]], out: &mut Output) {
        let names: Vec<Vec<u8>> = match names {
            [] => self.names_of(command).iter().cloned().collect(),
            _ => names.iter().map(|name| name.to_vec()).collect(),
        };
        if names.is_empty() {
            self.confirm(command, None, out);
        }
        for name in names {
            self.names_of(command).remove(&name);
            self.confirm(command, Some(&name), out);
        }
    }

    /// Writes an event once for each subscription that it matches.
    pub(super) fn write_message(&self, event: &Event, out: &mut Output) {
        let channel = event.channel.as_bytes();
        let mut write = |head: &[&[u8]]| {
            out.push(head.len() + 2);
            head.iter().chain(&[channel, event.message.as_bytes()]).for_each(|part| out.bulk(part));
        };
        if self.channels.contains(channel) {
            write(&[b"message"]);
        }
        for pattern in &self.patterns {
            if Glob::new(pattern).is_ok_and(|glob| glob.matches(channel)) {
                write(&[b"pmessage", pattern]);
            }
        }
    }

    fn names_of(&mut self, command: &str) -> &mut BTreeSet<Vec<u8>> {
        if command.starts_with('p') { &mut self.patterns } else { &mut self.channels }
    }

    fn confirm(&self, command: &str, name: Option<&[u8]>, out: &mut Output) {
        out.push(3);
        out.text(command);
        out.optional(name);
        out.count(self.count());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn on_the_keyspaces_port_a_pattern_for_everything_gets_events_only_by_choice() {
        let mut commands = Commands::default();
        for line in ["psubscribe *", "psubscribe [-+]sdown", "subscribe +sdown", "ssubscribe +sdown"] {
            commands.push(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        }
        let wanted = Subscriptions::to_events_among(&commands, false);
        assert_eq!(messages(&wanted, "+sdown"), "message +sdown news pmessage [-+]sdown +sdown news");
        assert_eq!(messages(&wanted, "+switch-master"), "");
        let wanted = Subscriptions::to_events_among(&commands, true);
        assert_eq!(messages(&wanted, "+switch-master"), "pmessage * +switch-master news");
    }

    #[test]
    fn on_sentinels_port_it_gets_every_event_until_it_is_removed() {
        let mut own = Subscriptions::default();
        let mut out = Output::new(false);
        own.add("psubscribe", &[b"*"], &mut out).unwrap();
        assert_eq!(messages(&own, "+odown"), "pmessage * +odown news");
        own.remove("punsubscribe", &[], &mut out);
        assert_eq!(messages(&own, "+odown"), "");
        assert_eq!(words(&out), "psubscribe * :1 punsubscribe * :0");
        assert!(own.add("subscribe", &[&b"+slave"[..]; NAMES_MAX + 1], &mut out).is_err());
    }

    fn messages(subscriptions: &Subscriptions, channel: &'static str) -> String {
        let mut out = Output::new(false);
        subscriptions.write_message(&Event::on(channel), &mut out);
        words(&out)
    }

    /// Without the lengths of arrays and strings.
    fn words(out: &Output) -> String {
        let is_length = |line: &str| line.len() > 1 && line.starts_with(['*', '$']);
        Vec::from_iter(str::from_utf8(&out.bytes).unwrap().lines().filter(|line| !is_length(line))).join(" ")
    }
}
