//! Works out who gets published messages, without the log. A message changes no state, so it needs no entry.

use bytes::Bytes;

use super::StateGuard;
use crate::args::is;
use crate::clients::Topic;
use crate::commands::table_of;
use crate::glob::matches_once;
use crate::request::{Batch, ClientId, Event, EventKind, Outcome};
use crate::rights::Access;

/// A batch that needs more comparisons with patterns goes through the log, where it holds up no thread that serves clients.
const MATCHES_MAX: usize = 4_096;

/// What a batch of `PUBLISH` and `SPUBLISH` does.
#[derive(Debug, Default)]
pub struct Publication {
    /// For each command, how many subscriptions it reaches.
    pub receivers: Vec<u64>,
    /// The messages for the clients of one member.
    pub events: Vec<Event>,
    /// The other members whose clients it reaches.
    pub other_members: Vec<u64>,
}

impl Batch {
    /// Whether it begins with a command that publishes.
    #[inline]
    pub fn may_only_publish(&self) -> bool {
        self.commands.cursor().peek_name().is_some_and(is_publish)
    }

    /// The answer to a batch that was published outside the log.
    pub fn published(&self, receivers: &[u64]) -> Outcome {
        let (mut out, mut ends) = (crate::Output::new(self.is_resp3), Vec::new());
        for count in receivers {
            out.count(*count as usize);
            ends.push(out.bytes.len());
        }
        Outcome { replies: out.bytes, ends, db: self.db, ..Outcome::default() }
    }
}

impl StateGuard<'_> {
    /// Whether a batch only publishes, and none of it would be refused. A client that also subscribes uses the log, which orders its replies
    /// among its messages.
    pub fn may_publish(&self, batch: &Batch) -> bool {
        let (state, mut cursor, mut args, mut count) = (&*self.0, batch.commands.cursor(), Vec::new(), 0);
        while cursor.read(&mut args) {
            let spec = table_of(state.version()).resolve(&args).ok().filter(|_| is_publish(args[0]));
            let is_allowed = spec.is_some_and(|spec| {
                state.check_routing(batch.shard, spec, &args).is_ok()
                    && batch.rights.as_ref().is_none_or(|rights| {
                        spec.authorise(rights, &args).is_ok() && rights.allows_channel(Access::Write, args[1])
                    })
            });
            if !is_allowed {
                return false;
            }
            count += 1;
        }
        state.hold.is_none()
            && state.clients.subscription_counts(batch.client) == [0; 3]
            && count * state.clients.subscribers(Topic::Pattern).len() <= MATCHES_MAX
    }

    /// The effect of a batch that may be published, with the events of `member`. Hand those over before this guard is dropped, so that no
    /// message follows the end of its subscription. `sequence` is [`Reader::sequence`](super::Reader::sequence).
    pub fn publish(&self, batch: &Batch, member: u64, sequence: u64) -> Publication {
        let (clients, mut cursor, mut args) = (&self.0.clients, batch.commands.cursor(), Vec::new());
        let mut publication = Publication::default();
        while cursor.read(&mut args) {
            let [name, channel, payload] = args[..] else { continue };
            let (mut receivers, mut shared) = (0, None);
            let mut send = |subscribers: &mut dyn Iterator<Item = &ClientId>, head: &[Bytes]| {
                let mut clients = Vec::new();
                for client in subscribers {
                    receivers += 1;
                    if client.origin.member == member {
                        clients.push(*client);
                    } else if !publication.other_members.contains(&client.origin.member) {
                        publication.other_members.push(client.origin.member);
                    }
                }
                if !clients.is_empty() {
                    let tail = shared.get_or_insert_with(|| [channel, payload].map(Bytes::copy_from_slice));
                    let parts = [head, &tail[..]].concat();
                    publication.events.push(Event { sequence, kind: EventKind::Message { clients, parts } });
                }
            };
            let (topic, kind) = if is(name, "publish") {
                (Topic::Channel, "message")
            } else {
                (Topic::ShardChannel, "smessage")
            };
            if let Some(subscribers) = clients.subscribers(topic).get(channel) {
                send(&mut subscribers.iter(), &[kind.into()]);
            }
            if topic == Topic::Channel {
                for (pattern, subscribers) in clients.subscribers(Topic::Pattern) {
                    if matches_once(pattern, channel) {
                        send(&mut subscribers.iter(), &["pmessage".into(), pattern.clone()]);
                    }
                }
            }
            publication.receivers.push(receivers);
        }
        publication
    }
}

fn is_publish(name: &[u8]) -> bool {
    is(name, "publish") || is(name, "spublish")
}
