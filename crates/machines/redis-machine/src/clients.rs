//! What the machine remembers about connections: watched keys, subscriptions and blocked commands.
//!
//! It is replicated, so that every replica decides alike whether `EXEC` runs, who gets an element and what `PUBLISH` answers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{Reader, Wire, WireError};

use crate::copy_on_write::CopyOnWrite;
use crate::request::{ClientId, Commands, DbKey, Origin};

/// What a subscription, or a key that is watched or waited for, is counted as taking besides its name.
const NAME_SIZE: u64 = 256;

/// The memory that is counted for remembering these names for a client.
pub(crate) fn size_of_names<'a>(names: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    names.into_iter().map(|name| NAME_SIZE + name.len() as u64).sum()
}

/// What a client can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    Channel,
    Pattern,
    ShardChannel,
}

impl Topic {
    const ALL: [Topic; 3] = [Topic::Channel, Topic::Pattern, Topic::ShardChannel];
}

/// What a blocked command waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    List,
    SortedSet,
    /// New entries of a stream, which it does not consume.
    Stream,
    /// New entries for this consumer group.
    Group(Bytes),
    /// Those, or a pending entry of the group that has been idle for so many milliseconds.
    Claim(Bytes, i64),
}

impl Wait {
    fn is_claim(&self) -> bool {
        matches!(self, Wait::Claim(..))
    }
}

/// A command that found nothing, and asks to be run again.
#[derive(Clone, Debug)]
pub(crate) struct Blocked {
    pub(crate) wait: Wait,
    pub(crate) keys: Vec<DbKey>,
    pub(crate) command: Commands,
    pub(crate) timeout_ms: u64,
}

impl Blocked {
    pub(crate) fn size(&self) -> u64 {
        self.command.size() as u64 + size_of_names(self.keys.iter().map(|key| &*key.key))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Waiter {
    /// The order of arrival.
    ticket: u64,
    pub(crate) is_resp3: bool,
    pub(crate) blocked: Blocked,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Session {
    watched: BTreeSet<DbKey>,
    pub(crate) watches: u32,
    pub(crate) has_conflict: bool,
    pub(crate) subscriptions: [BTreeSet<Bytes>; 3],
    pub(crate) waiter: Option<Waiter>,
    /// The memory that is counted for all of the above.
    size: u64,
}

impl Session {
    /// Whether the client waits for something that the machine would send.
    pub(crate) fn is_listening(&self) -> bool {
        self.waiter.is_some() || self.subscriptions.iter().any(|names| !names.is_empty())
    }
}

/// An element that is kept for a client of another front-end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Offer {
    pub(crate) origin: Origin,
    pub(crate) made_ms: i64,
}

/// The tickets of those who wait for one key, apart by what they wait for, so that all who cannot be served are skipped at once.
type Queues = BTreeMap<Wait, BTreeSet<(u64, ClientId)>>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Clients {
    /// When each front-end was last heard from.
    pub(crate) origins: BTreeMap<Origin, i64>,
    pub(crate) offers: BTreeMap<DbKey, Offer>,
    // A copy of the state, as a long read takes one, shares these.
    sessions: CopyOnWrite<BTreeMap<ClientId, Session>>,
    // Indexes over the sessions.
    watchers: CopyOnWrite<BTreeMap<DbKey, BTreeSet<ClientId>>>,
    queues: CopyOnWrite<BTreeMap<DbKey, Queues>>,
    /// The keys of `queues` that have a [`Wait::Claim`].
    claimed_keys: CopyOnWrite<BTreeSet<DbKey>>,
    subscribers: [CopyOnWrite<BTreeMap<Bytes, BTreeSet<ClientId>>>; 3],
    tickets: u64,
    /// The sum of the sessions' sizes.
    size: u64,
}

fn unindex<K: Ord, V: Ord>(index: &mut BTreeMap<K, BTreeSet<V>>, key: &K, value: &V) {
    if index.get_mut(key).is_some_and(|values| values.remove(value) && values.is_empty()) {
        index.remove(key);
    }
}

impl Clients {
    pub(crate) fn sessions(&self) -> &BTreeMap<ClientId, Session> {
        &self.sessions
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn watched_key_count(&self) -> usize {
        self.watchers.len()
    }

    pub(crate) fn blocking_key_count(&self) -> usize {
        self.queues.len()
    }

    pub(crate) fn size_of(&self, client: ClientId) -> u64 {
        self.sessions.get(&client).map_or(0, |session| session.size)
    }

    pub(crate) fn of_origin(&self, origin: Origin) -> impl Iterator<Item = (&ClientId, &Session)> {
        self.sessions.range(ClientId { origin, number: 0 }..=ClientId { origin, number: u64::MAX })
    }

    /// Whether any key is watched or waited for.
    pub(crate) fn observes_keys(&self) -> bool {
        !self.watchers.is_empty() || !self.queues.is_empty()
    }

    pub(crate) fn observed_keys(&self) -> impl Iterator<Item = &DbKey> {
        self.watchers.keys().chain(self.queues.keys())
    }

    pub(crate) fn watched_by(&self, client: ClientId) -> Vec<DbKey> {
        self.sessions.get(&client).map_or_else(Vec::new, |session| session.watched.iter().cloned().collect())
    }

    pub(crate) fn watch(&mut self, client: ClientId, keys: impl Iterator<Item = DbKey>) {
        let session = self.sessions.entry(client).or_default();
        session.watches = session.watches.saturating_add(1);
        for key in keys {
            self.watchers.entry(key.clone()).or_default().insert(client);
            let size = size_of_names([&*key.key]);
            if session.watched.insert(key) {
                session.size += size;
                self.size += size;
            }
        }
    }

    pub(crate) fn unwatch(&mut self, client: ClientId) {
        if !self.sessions.contains_key(&client) {
            return; // every EXEC comes here, and must not copy the sessions
        }
        let Some(session) = self.sessions.get_mut(&client) else { return };
        (session.watches, session.has_conflict) = (0, false);
        let watched = std::mem::take(&mut session.watched);
        for key in &watched {
            unindex(&mut self.watchers, key, &client);
        }
        self.release(client, size_of_names(watched.iter().map(|key| &*key.key)));
    }

    /// Makes the next `EXEC` of everyone who watches `key` fail.
    pub(crate) fn invalidate(&mut self, key: &DbKey) {
        for client in self.watchers.get(key).into_iter().flatten() {
            self.sessions.entry(*client).or_default().has_conflict = true;
        }
    }

    pub(crate) fn subscribers(&self, topic: Topic) -> &BTreeMap<Bytes, BTreeSet<ClientId>> {
        &self.subscribers[topic as usize]
    }

    pub(crate) fn subscription_counts(&self, client: ClientId) -> [usize; 3] {
        self.sessions
            .get(&client)
            .map_or([0; 3], |session| session.subscriptions.each_ref().map(BTreeSet::len))
    }

    pub(crate) fn subscribe(&mut self, client: ClientId, topic: Topic, name: Bytes) {
        self.subscribers[topic as usize].entry(name.clone()).or_default().insert(client);
        let (session, size) = (self.sessions.entry(client).or_default(), size_of_names([&*name]));
        if session.subscriptions[topic as usize].insert(name) {
            session.size += size;
            self.size += size;
        }
    }

    pub(crate) fn unsubscribe(&mut self, client: ClientId, topic: Topic, name: &Bytes) {
        unindex(&mut self.subscribers[topic as usize], name, &client);
        let session = self.sessions.get_mut(&client);
        if session.is_some_and(|session| session.subscriptions[topic as usize].remove(name)) {
            self.release(client, size_of_names([&**name]));
        }
    }

    pub(crate) fn is_awaited(&self, key: &DbKey) -> bool {
        self.queues.contains_key(key)
    }

    /// Each [`Wait::Claim`] that a client has, with its key.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&DbKey, &Wait)> {
        let waits = |key| self.queues[key].keys().filter(|wait| wait.is_claim()).map(move |wait| (key, wait));
        self.claimed_keys.iter().flat_map(waits)
    }

    /// The first client that waits for `key` with a ticket of at least `ticket` and `can_go_on`, and its ticket.
    pub(crate) fn next_waiter(
        &self,
        key: &DbKey,
        ticket: u64,
        can_go_on: impl Fn(&Wait) -> bool,
    ) -> Option<(u64, ClientId, &Waiter)> {
        let queues = self.queues.get(key)?.iter().filter(|(wait, _)| can_go_on(wait));
        let (ticket, client) =
            queues.filter_map(|(_, queue)| queue.range((ticket, ClientId::default())..).next()).min()?;
        Some((*ticket, *client, self.sessions.get(client)?.waiter.as_ref()?))
    }

    pub(crate) fn block(&mut self, client: ClientId, is_resp3: bool, blocked: Blocked) {
        self.unblock(client);
        self.enqueue(client, Waiter { ticket: self.tickets, is_resp3, blocked });
    }

    pub(crate) fn unblock(&mut self, client: ClientId) -> Option<Waiter> {
        let waiter = self.sessions.get_mut(&client)?.waiter.take()?;
        for key in &waiter.blocked.keys {
            let Some(queues) = self.queues.get_mut(key) else { continue };
            unindex(queues, &waiter.blocked.wait, &(waiter.ticket, client));
            if waiter.blocked.wait.is_claim() && !queues.keys().any(Wait::is_claim) {
                self.claimed_keys.remove(key);
            }
            if queues.is_empty() {
                self.queues.remove(key);
            }
        }
        self.release(client, waiter.blocked.size());
        Some(waiter)
    }

    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.unblock(client);
        self.unwatch(client);
        let Some(session) = self.sessions.remove(&client) else { return };
        self.size -= session.size;
        for (index, names) in self.subscribers.iter_mut().zip(&session.subscriptions) {
            names.iter().for_each(|name| unindex(index, name, &client));
        }
    }

    /// The number that the next blocked client gets.
    pub(crate) fn tickets(&self) -> u64 {
        self.tickets
    }

    pub(crate) fn restore_tickets(&mut self, tickets: u64) {
        self.tickets = tickets;
    }

    pub(crate) fn restore(&mut self, client: ClientId, mut session: Session) {
        for key in &session.watched {
            self.watchers.entry(key.clone()).or_default().insert(client);
        }
        for topic in Topic::ALL {
            for name in &session.subscriptions[topic as usize] {
                self.subscribers[topic as usize].entry(name.clone()).or_default().insert(client);
            }
        }
        let subscribed = session.subscriptions.iter().flatten();
        session.size =
            size_of_names(session.watched.iter().map(|key| &key.key).chain(subscribed).map(|name| &**name));
        self.size += session.size;
        let waiter = session.waiter.take();
        self.sessions.insert(client, session);
        if let Some(waiter) = waiter {
            self.enqueue(client, waiter);
        }
    }

    fn enqueue(&mut self, client: ClientId, waiter: Waiter) {
        self.tickets = self.tickets.max(waiter.ticket.saturating_add(1));
        for key in &waiter.blocked.keys {
            let queues = self.queues.entry(key.clone()).or_default();
            queues.entry(waiter.blocked.wait.clone()).or_default().insert((waiter.ticket, client));
            if waiter.blocked.wait.is_claim() {
                self.claimed_keys.insert(key.clone());
            }
        }
        let (session, size) = (self.sessions.entry(client).or_default(), waiter.blocked.size());
        session.waiter = Some(waiter);
        session.size += size;
        self.size += size;
    }

    /// Accounts for what a session no longer holds, and forgets the session if that was all.
    fn release(&mut self, client: ClientId, size: u64) {
        let Some(session) = self.sessions.get_mut(&client) else { return };
        session.size -= size;
        self.size -= size;
        if session.size == 0 {
            self.sessions.remove(&client);
        }
    }
}

types::wire_fields! {
    Blocked { wait, keys, command, timeout_ms }
    Waiter { ticket, is_resp3, blocked }
    Offer { origin, made_ms }
}

types::wire_enum!(Wait as "blocked command" {
    0 => List,
    1 => SortedSet,
    2 => Stream,
    3 => Group(name),
    4 => Claim(name, idle_ms),
});

impl Wire for Session {
    fn encode(&self, out: &mut Vec<u8>) {
        Vec::from_iter(self.watched.iter().cloned()).encode(out);
        self.watches.encode(out);
        self.has_conflict.encode(out);
        for names in &self.subscriptions {
            Vec::from_iter(names.iter().cloned()).encode(out);
        }
        self.waiter.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        let names = |input: &mut Reader| Vec::<Bytes>::decode(input).map(BTreeSet::from_iter);
        Ok(Session {
            watched: Vec::decode(input)?.into_iter().collect(),
            watches: u32::decode(input)?,
            has_conflict: bool::decode(input)?,
            subscriptions: [names(input)?, names(input)?, names(input)?],
            waiter: Option::decode(input)?,
            size: 0,
        })
    }
}
