//! The pool of pending requests. The primary fills batches from it, and backups use its timers to detect a primary that censors.
//!
//! A request's *origin* is the replica that signed it for its clients, and a *slot* is a sequence number. Each origin has its own queue
//! with its own quota, and batches take from the queues round-robin. A Byzantine replica that floods the group therefore fills only its
//! own queue, and cannot starve the others (`PerReplicaQuota`).
//!
//! Each request has a timer, which measures how long it has waited. The replica *relays* a request that has waited too long, in case the
//! primary never received it. If the *head* of a queue, its first timed request, waits longer still, the replica starts a view change.
//! Parameters named `executed` are the last slot that this replica has executed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{BrokenInvariant, NodeId, Slot, Time, ensure_invariant};

use crate::Request;

/// The queues of pending requests, and the ids of recently executed ones.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Pool {
    /// The quota of each queue.
    queue_bytes_max: u64,
    queues: BTreeMap<NodeId, Queue>,
    /// The origin whose queue was taken from last.
    turn: NodeId,
    /// The number of this replica's latest request.
    latest: u64,
    /// The origin and number of each request executed after `known_from`, by slot. A replay of one of them is refused.
    executed: BTreeMap<Slot, Vec<(NodeId, u64)>>,
    /// The same ids, for lookup.
    executed_set: BTreeSet<(NodeId, u64)>,
    /// The pool knows which requests were executed after this slot, but not which were executed up to it.
    known_from: Slot,
}

/// One origin's pending requests, by number.
#[derive(Clone, Debug, Default, Hash)]
struct Queue {
    waiting: BTreeMap<u64, Waiting>,
    /// The requests that this replica, if it is the primary, has yet to propose in this view.
    unproposed: BTreeSet<u64>,
    bytes: u64,
    /// The highest number that was executed since the last call of [`Pool::restart_timers`].
    served: Option<u64>,
    /// The request that headed the queue when the view began, until it leaves the queue.
    first_in_view: Option<u64>,
    /// The request that was executed last in this view. Requests travel in order, so the earlier ones that still wait were lost.
    executed_last: Option<u64>,
}

impl Queue {
    /// Whether it is too large to be sent again merely because it is late.
    fn is_large(&self) -> bool {
        self.bytes > consensus::REPEAT_BYTES_MAX
    }

    fn head(&self) -> Option<&Waiting> {
        self.waiting.values().find(|it| it.timed)
    }

    /// The highest number that is relayed when overdue. In a large queue, the requests after the head are slow unless they were overtaken.
    fn last_to_relay(&self) -> u64 {
        let head = self.head().filter(|_| self.is_large());
        head.map_or(u64::MAX, |head| head.request.number.max(self.executed_last.unwrap_or(0)))
    }
}

#[derive(Clone, Debug, Hash)]
struct Waiting {
    request: Request,
    /// When its timer started.
    since: Time,
    /// Whether the request was overdue and has been relayed, in case the primary never received it.
    relayed: bool,
    /// Whether it counts towards the view-change timer. A request that was created before `known_from` does not: it may have been
    /// executed already, and a correct primary would then never propose it.
    timed: bool,
}

/// A request expires this many slots after its `at`, the last slot that its origin had executed, so executed ids need to be kept only that
/// long. Commands that are still wanted are submitted again in a new request.
const VALID_SLOTS: u64 = 16_384;

impl Pool {
    pub fn new(queue_bytes_max: u64, latest: u64, known_from: Slot) -> Pool {
        Pool {
            queue_bytes_max,
            queues: BTreeMap::new(),
            turn: NodeId(0),
            latest,
            executed: BTreeMap::new(),
            executed_set: BTreeSet::new(),
            known_from,
        }
    }

    /// Allocates the number of this replica's next request.
    pub fn next_number(&mut self) -> u64 {
        self.latest = self.latest.wrapping_add(1);
        self.latest
    }

    /// What [`next_number`](Pool::next_number) returned last.
    pub fn last_number(&self) -> u64 {
        self.latest
    }

    /// The free space in `origin`'s queue, in bytes.
    pub fn credit(&self, origin: NodeId) -> u64 {
        self.queue_bytes_max.saturating_sub(self.queues.get(&origin).map_or(0, |queue| queue.bytes))
    }

    /// Checks that no queue exceeds its quota.
    pub fn check(&self) -> Result<(), BrokenInvariant> {
        let max = self.queue_bytes_max;
        for (origin, queue) in &self.queues {
            ensure_invariant!(
                queue.bytes <= max,
                PerReplicaQuota,
                "{origin:?} has {} bytes pending, of {max}",
                queue.bytes
            );
        }
        Ok(())
    }

    /// Adds a request, unless it was executed, has expired, is pending already, or exceeds its queue's quota. Returns whether it was added.
    pub fn admit(&mut self, now: Time, executed: Slot, request: Request) -> bool {
        let key = (request.origin, request.number);
        let cost = request.cost_bytes();
        if self.executed_set.contains(&key) || is_stale(&request, executed) || cost > self.credit(key.0) {
            return false;
        }
        let queue = self.queues.entry(request.origin).or_default();
        if queue.waiting.contains_key(&request.number) {
            return false;
        }
        queue.bytes += cost;
        queue.unproposed.insert(request.number);
        let timed = request.at >= self.known_from;
        queue.waiting.insert(request.number, Waiting { request, since: now, relayed: false, timed });
        true
    }

    /// Picks unproposed requests round-robin until they reach `bytes_max`. They stay in the pool until they are executed.
    pub fn take(&mut self, bytes_max: u64) -> Vec<Request> {
        let (mut requests, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some(request) = self.take_one()
        {
            bytes += request.cost_bytes();
            requests.push(request);
        }
        requests
    }

    /// Whether the unproposed requests add up to at least `bytes_max`.
    pub fn fills(&self, bytes_max: u64) -> bool {
        let unproposed = self.queues.values().flat_map(|queue| {
            queue.unproposed.iter().filter_map(|number| Some(queue.waiting.get(number)?.request.cost_bytes()))
        });
        let mut bytes = 0;
        unproposed.into_iter().any(|cost| {
            bytes += cost;
            bytes >= bytes_max
        })
    }

    fn take_one(&mut self) -> Option<Request> {
        let turn = self.turn;
        let has_unproposed = |queue: &Queue| !queue.unproposed.is_empty();
        let after = self.queues.iter().find(|(origin, queue)| **origin > turn && has_unproposed(queue));
        let next = after.or_else(|| self.queues.iter().find(|(_, queue)| has_unproposed(queue)));
        self.turn = *next?.0;
        let queue = self.queues.get_mut(&self.turn)?;
        let number = queue.unproposed.pop_first()?;
        queue.waiting.get(&number).map(|waiting| waiting.request.clone())
    }

    /// Removes an executed request, and remembers its id to refuse replays.
    pub fn note_executed(&mut self, slot: Slot, request: &Request) {
        let key = (request.origin, request.number);
        self.executed.entry(slot).or_default().push(key);
        self.executed_set.insert(key);
        self.remove(key);
        let queue = self.queues.entry(key.0).or_default();
        queue.served = queue.served.max(Some(key.1));
        queue.executed_last = Some(key.1);
    }

    /// Restarts the timer at the head of each queue from which an earlier request was just executed. Otherwise a long queue would make a
    /// fair primary look faulty.
    ///
    /// If a later request was executed instead, the head's timer keeps running: the primary has skipped it or never received it.
    pub fn restart_timers(&mut self, now: Time) {
        for queue in self.queues.values_mut() {
            let Some(served) = queue.served.take() else { continue };
            let next = queue.waiting.iter_mut().find(|(_, it)| it.timed);
            next.filter(|(number, _)| **number > served).into_iter().for_each(|(_, it)| it.since = now);
        }
    }

    /// Notes that it is unknown which requests were executed up to `slot`, after a restart or a state transfer.
    ///
    /// Other replicas' requests from before `slot` are dropped, because their origins resend them if necessary. The requests of `own`, this
    /// replica, stay: the state machine's table of client sessions keeps their commands from taking effect twice.
    pub fn skip_to(&mut self, slot: Slot, own: NodeId) {
        self.known_from = slot;
        self.remove_all(|request| request.at < slot && request.origin != own);
    }

    /// Drops expired requests, and the executed ids that only an expired request could have.
    pub fn prune(&mut self, executed: Slot) {
        while let Some(entry) = self.executed.first_entry()
            && executed.above(*entry.key()) > VALID_SLOTS
        {
            self.known_from = self.known_from.max(*entry.key());
            for key in entry.remove() {
                self.executed_set.remove(&key);
            }
        }
        self.remove_all(|request| is_stale(request, executed));
    }

    fn remove_all(&mut self, is_over: impl Fn(&Request) -> bool) {
        let waiting = self.queues.values().flat_map(|queue| queue.waiting.values());
        let over = waiting.filter(|it| is_over(&it.request));
        let keys: Vec<_> = over.map(|it| (it.request.origin, it.request.number)).collect();
        keys.into_iter().for_each(|key| self.remove(key));
    }

    fn remove(&mut self, (origin, number): (NodeId, u64)) {
        let Some(queue) = self.queues.get_mut(&origin) else { return };
        if let Some(waiting) = queue.waiting.remove(&number) {
            queue.bytes -= waiting.request.cost_bytes();
            queue.unproposed.remove(&number);
        }
        queue.first_in_view = queue.first_in_view.filter(|first_in_view| *first_in_view != number);
    }

    /// Whether some queue still holds the request that headed it when the view began.
    pub fn has_unserved_queue(&self) -> bool {
        self.queues.values().any(|queue| queue.first_in_view.is_some())
    }

    /// Starts a new view: restarts all timers, and marks every pending request as unproposed and not relayed.
    pub fn begin_view(&mut self, now: Time) {
        for queue in self.queues.values_mut() {
            queue.first_in_view = queue.waiting.iter().find(|(_, it)| it.timed).map(|(number, _)| *number);
            queue.executed_last = None;
            queue.unproposed = queue.waiting.keys().copied().collect();
            queue.waiting.values_mut().for_each(|it| (it.since, it.relayed) = (now, false));
        }
    }

    /// Keeps a request from being proposed again in this view.
    pub fn note_proposed(&mut self, request: &Request) {
        if let Some(queue) = self.queues.get_mut(&request.origin) {
            queue.unproposed.remove(&request.number);
        }
    }

    /// Whether this request is pending.
    pub fn is_waiting(&self, origin: NodeId, number: u64) -> bool {
        self.queues.get(&origin).is_some_and(|queue| queue.waiting.contains_key(&number))
    }

    /// The requests of `origin` to send to a new primary. A large queue leaves out those that the view has inherited.
    pub fn to_resubmit(&self, origin: NodeId) -> Vec<Request> {
        let Some(queue) = self.queues.get(&origin) else { return Vec::new() };
        let requests = queue.waiting.values().map(|it| &it.request);
        requests.filter(|it| !queue.is_large() || queue.unproposed.contains(&it.number)).cloned().collect()
    }

    /// Returns the requests that have waited for `timeout` and were not relayed yet, and marks them as relayed.
    ///
    /// The timers of this replica's (`own`) requests restart, because the other backups only now learn of those requests and start their
    /// own timers.
    pub fn take_overdue(&mut self, now: Time, timeout: Duration, own: NodeId) -> Vec<Request> {
        let mut due = Vec::new();
        let candidates = self.queues.values_mut().flat_map(|queue| {
            let last = queue.last_to_relay();
            queue.waiting.range_mut(..=last)
        });
        for (_, it) in candidates {
            if !it.relayed && now >= it.since + timeout {
                it.relayed = true;
                if it.request.origin == own {
                    it.since = now;
                }
                due.push(it.request.clone());
            }
        }
        due
    }

    /// Up to about `bytes_max` of `origin`'s requests that were relayed and are still pending. The relay may have been lost.
    pub fn relayed_of(&self, origin: NodeId, bytes_max: u64) -> Vec<Request> {
        let queue = self.queues.get(&origin).into_iter();
        let mut bytes = 0;
        let waiting =
            queue.flat_map(|queue| queue.waiting.values()).filter(|it| it.relayed).take_while(|it| {
                let has_room = bytes < bytes_max;
                bytes += it.request.cost_bytes();
                has_room
            });
        waiting.map(|it| it.request.clone()).collect()
    }

    /// For the first timed request of each queue: when its timer started, and whether it was relayed. Timing the heads suffices, because
    /// every pending request eventually reaches the head of its queue.
    pub fn heads(&self) -> impl Iterator<Item = (Time, bool)> + '_ {
        self.queues.values().filter_map(Queue::head).map(|it| (it.since, it.relayed))
    }

    /// When the oldest head began to count against the primary. The head of a large queue gets `grace` first, because its relay
    /// has three more links to cross.
    pub fn censored_since(&self, grace: Duration) -> Option<Time> {
        let since = |queue: &Queue| Some(queue.head()?.since + grace * u32::from(queue.is_large()));
        self.queues.values().filter_map(since).min()
    }
}

fn is_stale(request: &Request, executed: Slot) -> bool {
    executed.above(request.at) > VALID_SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Signature;

    fn request(origin: u64, number: u64, at: u64) -> Request {
        let signature = Signature([0; 64]);
        Request { origin: NodeId(origin), number, at: Slot(at), commands: Vec::new(), signature }
    }

    /// A pool with these requests, given as origin and number. Each costs 128 bytes, so the quota of 1000 holds seven.
    fn filled(numbers: &[(u64, u64)]) -> Pool {
        let mut pool = Pool::new(1000, 0, Slot(0));
        for (origin, number) in numbers {
            assert!(pool.admit(Time(0), Slot(0), request(*origin, *number, 0)));
        }
        pool
    }

    fn taken(pool: &mut Pool, bytes_max: u64) -> Vec<(u64, u64)> {
        pool.take(bytes_max).iter().map(|it| (it.origin.0, it.number)).collect()
    }

    #[test]
    fn queues_are_served_round_robin_and_in_order() {
        let mut pool = filled(&[(1, 2), (1, 1), (1, 3), (2, 9), (3, 5)]);
        assert_eq!(taken(&mut pool, 300), [(1, 1), (2, 9), (3, 5)]);
        assert_eq!(taken(&mut pool, 300), [(1, 2), (1, 3)]);
        assert_eq!(taken(&mut pool, 300), []);
        pool.begin_view(Time(7));
        assert_eq!(taken(&mut pool, 1), [(2, 9)], "proposed anew, because the last primary is gone");
    }

    #[test]
    fn a_full_queue_refuses_requests_and_blocks_no_other_queue() {
        let mut pool = filled(&[(1, 1), (1, 2), (1, 3), (1, 4), (1, 5), (1, 6), (1, 7)]);
        assert!(!pool.admit(Time(0), Slot(0), request(1, 8, 0)));
        assert!(pool.admit(Time(0), Slot(0), request(2, 8, 0)));
        pool.note_executed(Slot(1), &request(1, 1, 0));
        assert!(pool.admit(Time(0), Slot(0), request(1, 8, 0)));
    }

    #[test]
    fn an_executed_request_is_never_admitted_again() {
        let mut pool = filled(&[(1, 1)]);
        pool.note_executed(Slot(5), &request(1, 1, 0));
        assert!(!pool.admit(Time(0), Slot(5), request(1, 1, 0)));
        let later = Slot(6 + VALID_SLOTS);
        pool.prune(later);
        assert!(!pool.admit(Time(0), later, request(1, 1, 0)), "its id is forgotten, but it has expired");
        assert!(pool.admit(Time(0), later, request(1, 2, later.0)));
    }

    /// A replica with a long queue must not suspect a fair primary.
    #[test]
    fn a_timer_restarts_when_the_previous_request_is_executed() {
        let mut pool = filled(&[(1, 1), (1, 2), (2, 1)]);
        let since = |pool: &Pool| pool.heads().map(|(since, _)| since.0).collect::<Vec<_>>();
        pool.note_executed(Slot(1), &request(1, 1, 0));
        pool.restart_timers(Time(5));
        assert_eq!(since(&pool), [5, 0]);
        pool.restart_timers(Time(7));
        assert_eq!(since(&pool), [5, 0], "nobody was served meanwhile");
    }

    #[test]
    fn a_large_queue_relays_only_its_head_and_what_was_overtaken() {
        let mut pool = Pool::new(1 << 20, 0, Slot(0));
        assert!((1..200).all(|number| pool.admit(Time(0), Slot(0), request(1, number, 0))));
        let relayed = |pool: &mut Pool| {
            Vec::from_iter(pool.take_overdue(Time(1), Duration::ZERO, NodeId(1)).iter().map(|it| it.number))
        };
        assert_eq!(relayed(&mut pool), [1]);
        pool.note_executed(Slot(1), &request(1, 4, 0));
        assert_eq!(relayed(&mut pool), [2, 3]);
    }

    #[test]
    fn a_skipped_request_keeps_its_timer() {
        let mut pool = filled(&[(1, 1), (1, 2), (1, 3), (1, 4)]);
        let since = |pool: &Pool| pool.heads().next().map(|(since, _)| since.0);
        [1, 3].into_iter().for_each(|number| pool.note_executed(Slot(number), &request(1, number, 0)));
        pool.restart_timers(Time(5));
        assert_eq!(since(&pool), Some(0), "request 2 was skipped");
        pool.note_executed(Slot(4), &request(1, 2, 0));
        pool.restart_timers(Time(7));
        assert_eq!(since(&pool), Some(7), "request 4 now heads the queue");
    }

    #[test]
    fn a_queue_is_unserved_until_its_first_request_of_the_view_is_executed() {
        let mut pool = filled(&[(1, 1), (1, 2), (2, 1)]);
        pool.begin_view(Time(3));
        pool.note_executed(Slot(1), &request(1, 2, 0));
        pool.note_executed(Slot(1), &request(2, 1, 0));
        assert!(pool.has_unserved_queue());
        pool.note_executed(Slot(2), &request(1, 1, 0));
        assert!(!pool.has_unserved_queue());
    }

    /// After a state transfer a replica does not know which requests were executed. It must not suspect a primary for leaving out one that
    /// was.
    #[test]
    fn a_request_that_may_have_been_executed_is_not_timed() {
        let mut pool = Pool::new(1000, 0, Slot(0));
        pool.skip_to(Slot(50), NodeId(2));
        assert!(pool.admit(Time(0), Slot(50), request(1, 1, 49)));
        assert_eq!(pool.heads().count(), 0);
        assert!(pool.admit(Time(3), Slot(50), request(1, 2, 50)));
        assert_eq!(pool.heads().collect::<Vec<_>>(), [(Time(3), false)]);
    }
}
