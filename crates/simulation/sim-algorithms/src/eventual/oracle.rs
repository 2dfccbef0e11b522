//! Judges replies and the final state by what clients wrote and saw. It knows nothing of dots or version vectors.

use std::collections::{BTreeMap, BTreeSet};

use anti_entropy::{Record, Response, Update};
use bytes::Bytes;
use sim_kernel::Violation;
use types::{NodeId, Time};

use super::session::{EXPIRES_ON_TIME, Session};
use super::workload::{CART, COUNTER, Call, GAUGE, HASH, SESSION, STRING, contents_of};

const NO_LOST_WRITE: &str = "NoLostWrite";
const BOUNDED_SIBLINGS: &str = "BoundedSiblings";
const DELETES_STAY: &str = "DeletesStay";
const RESETS_HOLD: &str = "ResetsHold";
const QUORUM_READS: &str = "QuorumReads";
const REFUSALS: &str = "RefusalsChangeNothing";
pub(super) const CONVERGENCE: &str = "Convergence";
pub(crate) const INVARIANTS: [&str; 8] = [
    NO_LOST_WRITE,
    BOUNDED_SIBLINGS,
    DELETES_STAY,
    RESETS_HOLD,
    EXPIRES_ON_TIME,
    QUORUM_READS,
    REFUSALS,
    CONVERGENCE,
];

#[derive(Default)]
pub(super) struct Oracle {
    /// The values and members that have been sent and not refused.
    values: BTreeMap<Bytes, Written>,
    /// Increments that have been sent and not refused, and when some were acknowledged.
    increments_sent: usize,
    increments_acknowledged: Vec<Time>,
    is_string_set: bool,
    /// The nodes whose clients have written the cart.
    cart_writers: BTreeSet<NodeId>,
    /// For each key, the blind resets that their coordinator may still hand to a writer.
    open_resets: BTreeMap<&'static str, u64>,
    session: Session,
}

struct Written {
    key: &'static str,
    acknowledged: Option<Time>,
    /// Updates that remove it, and have been sent and not refused.
    removers: u64,
    /// When the first of those was acknowledged.
    removed: Option<Time>,
}

/// The checks to blame if a record lacks a write, and if it has one that was removed.
struct Blame {
    missing: &'static str,
    back: &'static str,
}

impl Oracle {
    pub fn on_sent(&mut self, node: NodeId, call: &Call) {
        if call.key == SESSION {
            return self.session.on_sent(call);
        }
        if call.key == CART && call.adds.is_some() {
            self.cart_writers.insert(node);
        }
        if let Some(value) = &call.adds {
            let removers = self.open_resets.get(call.key).copied().unwrap_or(0);
            self.values.insert(
                value.clone(),
                Written { key: call.key, acknowledged: None, removers, removed: None },
            );
        }
        self.change_removed(call, |written| written.removers += 1);
        *self.open_resets.entry(call.key).or_default() += u64::from(call.is_blind_reset);
        self.increments_sent += usize::from(is_increment(call));
    }

    pub fn on_refused(&mut self, call: &Call) {
        if call.key == SESSION {
            return self.session.on_refused(call);
        }
        self.close_reset(call);
        if let Some(value) = &call.adds {
            self.values.remove(value);
        }
        self.change_removed(call, |written| written.removers -= 1);
        self.increments_sent -= usize::from(is_increment(call));
    }

    /// The coordinator of a blind reset has given up or crashed. The reset may have taken effect, but it removes no value that is sent
    /// from now on, unless it is still in the network.
    pub fn on_reset_abandoned(&mut self, key: &'static str) {
        *self.open_resets.entry(key).or_default() -= 1;
    }

    /// An abandoned reset has reached its writer, which may hold any value that was sent so far.
    pub fn on_late_reset(&mut self, key: &str) {
        self.values
            .values_mut()
            .filter(|written| written.key == key)
            .for_each(|written| written.removers += 1);
    }

    pub fn on_answered(&mut self, now: Time, call: &Call, response: &Response) -> Result<(), Violation> {
        if call.key == SESSION {
            self.session.on_answered(now, call, response);
            return Ok(());
        }
        self.close_reset(call);
        if let Some(written) = call.adds.as_ref().and_then(|value| self.values.get_mut(value)) {
            written.acknowledged = Some(now);
        }
        // Without a context, a removal misses a member that its R replicas have not heard of.
        let is_removal_of_member = matches!(call.update, Some(Update::RemoveMembers { .. }));
        if !call.is_blind_reset && (!is_removal_of_member || response.changed > 0) {
            self.change_removed(call, |written| written.removed = written.removed.or(Some(now)));
        }
        if is_increment(call) {
            self.increments_acknowledged.push(now);
        }
        self.is_string_set |= call.key == STRING;
        if call.key == CART { self.check_siblings(&response.record) } else { Ok(()) }
    }

    /// Under overlapping quorums, a write that reads first has seen all that was acknowledged before it began.
    pub fn on_quorum_write(&mut self, call: &Call, began: Time, now: Time) {
        self.change_removed(call, |written| {
            if written.acknowledged.is_some_and(|at| at < began) {
                written.removed = written.removed.or(Some(now));
            }
        });
    }

    /// Checks a read that began at `began`, under overlapping quorums.
    pub fn check_quorum_read(
        &self,
        call: &Call,
        record: &Record,
        began: Time,
        now: Time,
    ) -> Result<(), Violation> {
        if call.key == SESSION {
            return self.session.check(record, began, now);
        }
        let blame = Blame { missing: QUORUM_READS, back: QUORUM_READS };
        match &call.asks_for {
            Some(member) => {
                self.check_values(call.key, &contents_of(call.key, record), Some(member), began, &blame)
            }
            None => self.check(call.key, record, began, &blame),
        }
    }

    /// Checks what all disks together hold at the end.
    pub fn check_final(&self, key: &str, record: &Record) -> Result<(), Violation> {
        if key == STRING && self.is_string_set && record.is_empty() {
            return Err(Violation {
                check: NO_LOST_WRITE,
                detail: format!("{key} was set, and has no value"),
            });
        }
        let end = Time(u64::MAX);
        match key {
            SESSION => self.session.check(record, end, end),
            GAUGE | HASH => {
                self.check(key, record, end, &Blame { missing: NO_LOST_WRITE, back: RESETS_HOLD })
            }
            _ => self.check(key, record, end, &Blame { missing: NO_LOST_WRITE, back: DELETES_STAY }),
        }
    }

    /// The record must reflect all that was acknowledged before `since`.
    fn check(&self, key: &str, record: &Record, since: Time, blame: &Blame) -> Result<(), Violation> {
        match key {
            COUNTER => self.check_counter(record, since, blame),
            STRING => Ok(()),
            _ => self.check_values(key, &contents_of(key, record), None, since, blame),
        }
    }

    /// With `only`, `held` says nothing about other values.
    fn check_values(
        &self,
        key: &str,
        held: &[Bytes],
        only: Option<&Bytes>,
        since: Time,
        blame: &Blame,
    ) -> Result<(), Violation> {
        let violation = |check, what: String| {
            Err(Violation { check, detail: format!("{key} holds {held:?}, but {what}") })
        };
        if let Some(value) = held.iter().find(|value| !self.values.contains_key(*value)) {
            return violation(REFUSALS, format!("the write of {value:?} was refused"));
        }
        let is_before = |at: Option<Time>| at.is_some_and(|at| at < since);
        for (value, written) in
            self.values.iter().filter(|(value, it)| it.key == key && only.is_none_or(|only| only == *value))
        {
            if is_before(written.acknowledged) && written.removers == 0 && !held.contains(value) {
                return violation(
                    blame.missing,
                    format!("{value:?} was acknowledged, and no write has seen it"),
                );
            }
            if is_before(written.removed) && held.contains(value) {
                return violation(blame.back, format!("an acknowledged write has removed {value:?}"));
            }
        }
        Ok(())
    }

    fn check_counter(&self, record: &Record, since: Time, blame: &Blame) -> Result<(), Violation> {
        let text = record.siblings().pop().unwrap_or_default();
        let count: usize = String::from_utf8_lossy(&text).parse().unwrap_or(0);
        let (least, most) =
            (self.increments_acknowledged.partition_point(|at| *at < since), self.increments_sent);
        if (least..=most).contains(&count) {
            return Ok(());
        }
        let detail = format!(
            "the counter is {count} after {least} acknowledged increments, of {most} that were not refused"
        );
        Err(Violation { check: if count < least { blame.missing } else { REFUSALS }, detail })
    }

    /// A write whose outcome is unknown gives its client no context, and so may stay as a further sibling.
    fn check_siblings(&self, record: &Record) -> Result<(), Violation> {
        let mut siblings = record.siblings();
        siblings.retain(|value| self.values.get(value).is_some_and(|written| written.acknowledged.is_some()));
        if siblings.len() <= self.cart_writers.len() {
            return Ok(());
        }
        Err(Violation {
            check: BOUNDED_SIBLINGS,
            detail: format!("{} writers have left {siblings:?}", self.cart_writers.len()),
        })
    }

    fn close_reset(&mut self, call: &Call) {
        *self.open_resets.entry(call.key).or_default() -= u64::from(call.is_blind_reset);
    }

    /// Changes the values that a call may remove.
    fn change_removed(&mut self, call: &Call, change: impl Fn(&mut Written)) {
        if call.is_blind_reset {
            self.values.values_mut().filter(|written| written.key == call.key).for_each(&change);
        }
        for value in &call.removes {
            if let Some(written) = self.values.get_mut(value) {
                change(written);
            }
        }
    }
}

fn is_increment(call: &Call) -> bool {
    call.key == COUNTER && matches!(call.update, Some(Update::Increment { .. }))
}

#[cfg(test)]
mod tests {
    use super::super::workload::plain;
    use super::*;

    /// Whether the loss of an acknowledged increment is excused. `events` has a reset's start (s), its abandonment (a) and its late arrival
    /// (l), and the increment (i).
    fn is_loss_excused(events: &str) -> bool {
        let mut oracle = Oracle::default();
        let reset = Call { is_blind_reset: true, ..plain(GAUGE, Some(Update::Delete { context: None })) };
        let update = Update::Increment { field: None, by: 1 };
        let increment = Call { adds: Some("gauge+2^0".into()), ..plain(GAUGE, Some(update)) };
        let response = Response::default();
        for event in events.chars() {
            match event {
                's' => oracle.on_sent(NodeId(1), &reset),
                'a' => oracle.on_reset_abandoned(GAUGE),
                'l' => oracle.on_late_reset(GAUGE),
                _ => {
                    oracle.on_sent(NodeId(2), &increment);
                    assert!(oracle.on_answered(Time(0), &increment, &response).is_ok());
                }
            }
        }
        oracle.check_final(GAUGE, &Record::default()).is_ok()
    }

    #[test]
    fn an_abandoned_reset_excuses_only_the_values_that_it_can_have_met() {
        for (events, is_excused) in
            [("isa", true), ("sia", true), ("sai", false), ("sail", true), ("sali", false)]
        {
            assert_eq!(is_loss_excused(events), is_excused, "{events}");
        }
    }
}
