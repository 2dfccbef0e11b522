//! Measures a run: messages sent before the first fault, and when each node committed each slot.

use std::collections::BTreeMap;
use std::time::Duration;

use checker::{History, Operation};
use event_schema::OpId;
use types::{NodeId, Slot, Time};

/// Listens to a run.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// Messages are counted from here
    from: Time,
    /// to here: all is well until then.
    until: Time,
    messages: u64,
    bytes: u64,
    /// Who reported a slot as committed, when, and whether it led.
    commits: BTreeMap<Slot, Vec<(NodeId, Time, bool)>>,
    /// Writes that were answered: where they were asked, and their slots.
    writes: BTreeMap<OpId, (NodeId, Slot)>,
}

/// What a run came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Writes that were answered while all was well.
    pub writes: u64,
    /// Messages meanwhile.
    pub messages: u64,
    /// And their bytes.
    pub bytes: u64,
    /// From question to answer of each of these writes.
    pub latencies: Vec<Duration>,
    /// From a question at the leader to its commit there.
    pub at_leader: Vec<Duration>,
    /// From a question at the leader to its commit at each of the others.
    pub elsewhere: Vec<Duration>,
    /// From the last fault to the first answer to a write that was asked later, if there was one before the fault ended.
    pub answered_after: Option<Duration>,
    /// Writes answered from then on, of as many as there would have been before, in percent.
    pub kept_percent: u64,
    /// From the last fault until as many copies were whole as in the beginning.
    pub whole_after: Option<Duration>,
}

impl Meter {
    /// Counts messages between two moments.
    pub(crate) fn new(from: Time, until: Time) -> Meter {
        Meter { from, until, ..Meter::default() }
    }

    pub(crate) fn sent(&mut self, now: Time, bytes: u64) {
        if self.is_well(now) {
            self.messages += 1;
            self.bytes += bytes;
        }
    }

    pub(crate) fn committed(
        &mut self,
        now: Time,
        node: NodeId,
        leads: bool,
        slots: impl Iterator<Item = Slot>,
    ) {
        for slot in slots {
            self.commits.entry(slot).or_default().push((node, now, leads));
        }
    }

    pub(crate) fn answered(&mut self, op: OpId, node: NodeId, slot: Slot) {
        self.writes.insert(op, (node, slot));
    }

    fn is_well(&self, now: Time) -> bool {
        self.from <= now && now < self.until
    }

    /// Sums up a run that ended at `end`, with its last fault at `fault`.
    pub(crate) fn measured(
        &self,
        history: &History,
        fault: Option<Time>,
        end: Time,
        whole_after: Option<Duration>,
    ) -> Measured {
        let mut measured = Measured { messages: self.messages, bytes: self.bytes, ..Measured::default() };
        let (mut first, mut later) = (None, 0);
        for (op, (node, slot)) in &self.writes {
            let Some(Operation { invoked, returned: Some(returned), .. }) = history.get(*op) else {
                continue;
            };
            if self.is_well(*invoked) && self.is_well(*returned) {
                measured.writes += 1;
                measured.latencies.push(returned.since(*invoked));
                self.add_commits(*slot, *node, *invoked, &mut measured);
            }
            if fault.is_some_and(|fault| *invoked >= fault) {
                later += 1;
                first = Some(first.map_or(*returned, |first: Time| first.min(*returned)));
            }
        }
        if let Some(fault) = fault {
            measured.answered_after = first.map(|first| first.since(fault));
            let expected = u128::from(measured.writes) * end.since(fault).as_millis();
            let before = self.until.since(self.from).as_millis();
            let percent = (u128::from(later as u64) * before * 100).checked_div(expected);
            measured.kept_percent = percent.and_then(|percent| u64::try_from(percent).ok()).unwrap_or(0);
            measured.whole_after = whole_after;
        }
        measured
    }

    /// Takes a write into account that was asked at the leader: elsewhere it would first have to go there.
    fn add_commits(&self, slot: Slot, asked_at: NodeId, asked: Time, measured: &mut Measured) {
        let commits = self.commits.get(&slot).map_or(&[][..], Vec::as_slice);
        if !commits.iter().any(|(node, _, leads)| *leads && *node == asked_at) {
            return;
        }
        for (node, at, _) in commits {
            let times = if *node == asked_at { &mut measured.at_leader } else { &mut measured.elsewhere };
            times.push(at.since(asked));
        }
    }
}
