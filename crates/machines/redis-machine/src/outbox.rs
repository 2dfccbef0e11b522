//! Holds events until a batch of entries is committed, and bounds their memory and that of the replies.
//!
//! A few small commands can address gigabytes to subscribers, blocked clients and their own connections, and every replica computes all of
//! it. Beyond a budget the bytes are discarded and their recipients are disconnected. The state is not affected, so replicas need not
//! agree on where that happens.

use std::collections::BTreeSet;

use crate::request::{ClientId, Event, EventKind, Outcome};

/// For published messages and changed keys.
const PUSH_BYTES_MAX: usize = 256 << 20;

/// For replies, including those to blocked commands.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// A reply of up to this size is never discarded. There is at most one for each request and blocked client.
const SMALL_REPLY_BYTES: usize = 16 << 10;

/// What an event is counted as taking besides its bytes and recipients.
const EVENT_SIZE: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    events: Vec<Event>,
    /// Counts the requests that this replica has applied.
    sequence: u64,
    push_bytes: usize,
    reply_bytes: usize,
    /// The clients that have missed a message or a reply.
    dropped: BTreeSet<ClientId>,
    has_discarded_changes: bool,
}

impl Outbox {
    pub(crate) fn start_request(&mut self) {
        self.sequence += 1;
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    pub(crate) fn finish_request(&mut self, outcome: &mut Outcome) {
        let memcached_bytes: usize = outcome.memcached.iter().map(|reply| reply.item.value.len()).sum();
        if self.admit_reply(outcome.replies.len() + memcached_bytes) {
            outcome.sequence = self.sequence;
        } else {
            *outcome = Outcome { is_discarded: true, ..Outcome::default() };
        }
    }

    pub(crate) fn push(&mut self, kind: EventKind) {
        let is_admitted = match &kind {
            EventKind::Message { clients, parts } => {
                let bytes: usize = parts.iter().map(|part| part.len()).sum();
                self.admit_push(bytes + size_of_val(clients.as_slice()))
            }
            EventKind::Changed(key, _) => self.admit_push(key.len()),
            EventKind::Flushed => self.admit_push(0),
            EventKind::Served(_, reply) => self.admit_reply(reply.len()),
            EventKind::Offered(_) | EventKind::Requeue(_) | EventKind::Moved(..) | EventKind::Dropped(_) => {
                true
            }
        };
        match kind {
            _ if is_admitted => self.events.push(Event { sequence: self.sequence, kind }),
            EventKind::Message { clients, .. } => self.dropped.extend(clients),
            EventKind::Served(client, _) => self.dropped.extend([client]),
            _ => self.has_discarded_changes = true,
        }
    }

    pub(crate) fn event_count(&self) -> usize {
        self.events.len()
    }

    /// Withdraws all but the first `count` events.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.events.truncate(count);
    }

    /// Takes the events, and renews the budgets.
    pub(crate) fn take(&mut self) -> Vec<Event> {
        let sequence = self.sequence;
        while let Some(client) = self.dropped.pop_first() {
            self.events.push(Event { sequence, kind: EventKind::Dropped(client) });
        }
        if std::mem::take(&mut self.has_discarded_changes) {
            self.events.push(Event { sequence, kind: EventKind::Flushed });
        }
        (self.push_bytes, self.reply_bytes) = (0, 0);
        std::mem::take(&mut self.events)
    }

    /// Once one push is discarded all later ones are, so no subscriber gets a message after a gap.
    fn admit_push(&mut self, bytes: usize) -> bool {
        self.push_bytes = self.push_bytes.saturating_add(EVENT_SIZE + bytes);
        self.push_bytes <= PUSH_BYTES_MAX
    }

    fn admit_reply(&mut self, bytes: usize) -> bool {
        let is_admitted = bytes <= SMALL_REPLY_BYTES || self.reply_bytes + bytes <= REPLY_BYTES_MAX;
        if is_admitted {
            self.reply_bytes += bytes;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn those_who_miss_a_message_are_dropped_and_caches_are_flushed() {
        let (mut outbox, payload) = (Outbox::default(), Bytes::from(vec![0; PUSH_BYTES_MAX / 2]));
        let message = |number, payload: &Bytes| EventKind::Message {
            clients: vec![client(number)],
            parts: vec![payload.clone()],
        };
        outbox.push(message(1, &payload));
        outbox.push(message(2, &payload));
        outbox.push(message(2, &Bytes::new()));
        outbox.push(EventKind::Changed("key".into(), None));
        let kinds: Vec<_> = outbox.take().into_iter().map(|event| event.kind).collect();
        assert!(matches!(kinds[0], EventKind::Message { .. }));
        assert_eq!(kinds[1..], [EventKind::Dropped(client(2)), EventKind::Flushed]);

        outbox.push(message(2, &payload));
        assert!(matches!(outbox.take()[..], [Event { kind: EventKind::Message { .. }, .. }]));
    }

    #[test]
    fn large_replies_beyond_the_budget_are_discarded_and_small_ones_are_not() {
        // Zeroed pages take no memory until they are written.
        let (mut outbox, reply) =
            (Outbox::default(), |len| Outcome { replies: vec![0; len], ..Outcome::default() });
        let discarded = [REPLY_BYTES_MAX / 2, REPLY_BYTES_MAX / 2, SMALL_REPLY_BYTES + 1, SMALL_REPLY_BYTES]
            .map(|len| {
                let mut outcome = reply(len);
                outbox.finish_request(&mut outcome);
                outcome.is_discarded
            });
        assert_eq!(discarded, [false, false, true, false]);
        outbox.push(EventKind::Served(client(1), vec![0; SMALL_REPLY_BYTES + 1]));
        assert_eq!(outbox.take()[0].kind, EventKind::Dropped(client(1)));
    }

    fn client(number: u64) -> ClientId {
        ClientId { number, ..ClientId::default() }
    }
}
