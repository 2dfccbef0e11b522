//! Requests that are not executed yet: what a primary orders next, and what everybody watches over.
//!
//! Each replica's requests wait in a line of their own, and a batch takes from every line in turn: a liar that asks for a
//! lot fills its own line, and nobody waits behind it (P9).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{NodeId, Slot, Time};

use crate::Request;

/// Lines of requests, and the memory of what was executed.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Pool {
    /// What one line may hold.
    queue_bytes_max: u64,
    queues: BTreeMap<NodeId, Queue>,
    /// Whose line comes first next time.
    turn: NodeId,
    /// The number of this replica's latest request.
    latest: u64,
    /// What was executed since `known_from`, by slot, so that nobody can make us order it again.
    executed: BTreeMap<Slot, Vec<(NodeId, u64)>>,
    executed_set: BTreeSet<(NodeId, u64)>,
    known_from: Slot,
}

#[derive(Clone, Debug, Default, Hash)]
struct Queue {
    waiting: BTreeMap<u64, Waiting>,
    /// Those that the present primary, if it is this replica, has not proposed.
    unproposed: BTreeSet<u64>,
    bytes: u64,
    /// The last of them that was executed since the others began to wait for their turn.
    served: Option<u64>,
    /// The one that was first when the view began, until it is executed.
    first_in_view: Option<u64>,
}

#[derive(Clone, Debug, Hash)]
struct Waiting {
    request: Request,
    since: Time,
    /// Others were told of it, in case the primary does not know it.
    relayed: bool,
    /// It cannot have been executed before this replica began to remember what was.
    timed: bool,
}

/// A request counts for so many slots after what its origin had executed. Long enough for any that is on its way; whoever
/// wants it later asks again.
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

    pub fn next_number(&mut self) -> u64 {
        self.latest = self.latest.wrapping_add(1);
        self.latest
    }

    /// What [`number`](Pool::number) returned last.
    pub fn last_number(&self) -> u64 {
        self.latest
    }

    /// Bytes that the line of `origin` still takes.
    pub fn credit(&self, origin: NodeId) -> u64 {
        self.queue_bytes_max.saturating_sub(self.queues.get(&origin).map_or(0, |queue| queue.bytes))
    }

    /// Takes a request, unless it was executed, is too old, waits already, or its line is full.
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

    /// Requests for a batch of so many bytes, or a single one: one of each line in turn.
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

    /// Whether what can be taken fills a batch of so many bytes.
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

    /// A request was executed.
    pub fn note_executed(&mut self, slot: Slot, request: &Request) {
        let key = (request.origin, request.number);
        self.executed.entry(slot).or_default().push(key);
        self.executed_set.insert(key);
        self.remove(key);
        let served = &mut self.queues.entry(key.0).or_default().served;
        *served = (*served).max(Some(key.1));
    }

    /// Where a request was executed, the next one of its line has waited for its turn since now: a primary that has much to
    /// do for somebody is not unfair to them. One that was passed over goes on waiting: the primary does not know it, or leaves it
    /// out.
    pub fn restart_timers(&mut self, now: Time) {
        for queue in self.queues.values_mut() {
            let Some(served) = queue.served.take() else { continue };
            let next = queue.waiting.iter_mut().find(|(_, it)| it.timed);
            next.filter(|(number, _)| **number > served).into_iter().for_each(|(_, it)| it.since = now);
        }
    }

    /// The state was replaced: what was executed up to there is not known. Requests of others that may have been are
    /// forgotten, because their origins look after them; those of `own` are asked for again, which does no harm.
    pub fn skip_to(&mut self, slot: Slot, own: NodeId) {
        self.known_from = slot;
        self.remove_all(|request| request.at < slot && request.origin != own);
    }

    /// Forgets what is too old to matter.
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

    /// Whether a line has not had its turn since the view began.
    pub fn has_unserved_queue(&self) -> bool {
        self.queues.values().any(|queue| queue.first_in_view.is_some())
    }

    /// A view begins: everything waits anew, and may be proposed anew.
    pub fn begin_view(&mut self, now: Time) {
        for queue in self.queues.values_mut() {
            queue.first_in_view = queue.waiting.iter().find(|(_, it)| it.timed).map(|(number, _)| *number);
            queue.unproposed = queue.waiting.keys().copied().collect();
            queue.waiting.values_mut().for_each(|it| (it.since, it.relayed) = (now, false));
        }
    }

    /// This was proposed already.
    pub fn note_proposed(&mut self, request: &Request) {
        if let Some(queue) = self.queues.get_mut(&request.origin) {
            queue.unproposed.remove(&request.number);
        }
    }

    /// Whether this request waits for its execution.
    pub fn is_waiting(&self, origin: NodeId, number: u64) -> bool {
        self.queues.get(&origin).is_some_and(|queue| queue.waiting.contains_key(&number))
    }

    /// Requests of `origin` that wait for their execution.
    pub fn waiting_of(&self, origin: NodeId) -> Vec<Request> {
        let queue = self.queues.get(&origin).into_iter();
        queue.flat_map(|queue| queue.waiting.values()).map(|it| it.request.clone()).collect()
    }

    /// Requests that have waited for `timeout` and were not passed on yet; they count as passed on now, and those of
    /// `own` begin to wait anew: only now does everybody know of them.
    pub fn take_overdue(&mut self, now: Time, timeout: Duration, own: NodeId) -> Vec<Request> {
        let mut due = Vec::new();
        for it in self.queues.values_mut().flat_map(|queue| queue.waiting.values_mut()) {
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

    /// Requests of `origin` that were passed on and still wait, of about so many bytes: telling of them may have failed.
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

    /// Since when each line's first request has waited for its turn, and whether it was passed on. Who looks after the first of every
    /// line looks after all.
    pub fn heads(&self) -> impl Iterator<Item = (Time, bool)> + '_ {
        let heads = self.queues.values().filter_map(|queue| queue.waiting.values().find(|it| it.timed));
        heads.map(|it| (it.since, it.relayed))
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
        assert!(!pool.admit(Time(0), later, request(1, 1, 0)), "forgotten, and too old");
        assert!(pool.admit(Time(0), later, request(1, 2, later.0)));
    }

    /// Found by `althing sim --protocol pbft --seed 541012863 --nodes 4 --buggify`: whoever had asked for much took one fair
    /// primary after the other for a liar.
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
    fn a_skipped_request_keeps_its_timer() {
        let mut pool = filled(&[(1, 1), (1, 2), (1, 3), (1, 4)]);
        let since = |pool: &Pool| pool.heads().next().map(|(since, _)| since.0);
        [1, 3].into_iter().for_each(|number| pool.note_executed(Slot(number), &request(1, number, 0)));
        pool.restart_timers(Time(5));
        assert_eq!(since(&pool), Some(0), "2 is left");
        pool.note_executed(Slot(4), &request(1, 2, 0));
        pool.restart_timers(Time(7));
        assert_eq!(since(&pool), Some(7), "4 is next");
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

    /// Whoever has just installed a state does not know what was executed before: it must not suspect a primary that does.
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
