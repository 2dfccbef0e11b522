//! The services that a saga calls, and the checks on what they have done. Each call is one durable local transaction.

use std::collections::BTreeMap;

use event_schema::{Details, Kind, OpId};
use saga_core::{Status, Transaction};
use sim_kernel::Violation;
use types::{NodeId, planted};

use super::Env;
use crate::Options;

pub(super) const ALL_OR_NOTHING: &str = "AllOrNothing";
pub(super) const REVERSE_ORDER: &str = "ReverseOrder";

/// What the nodes from `n2` on book.
const NAMES: [&str; 8] = ["flight", "hotel", "car", "tour", "ferry", "train", "dinner", "concert"];

#[derive(Default)]
pub(super) struct Services {
    /// The service that refuses each saga, if one does.
    pub refusals: BTreeMap<usize, NodeId>,
    pub violation: Option<Violation>,
    effects: BTreeMap<(usize, NodeId), Effect>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Booked,
    /// Also recorded if there was nothing to undo, so that a late action finds it.
    Compensated,
}

pub(super) fn service_name(node: NodeId) -> &'static str {
    NAMES[node.0 as usize - 2]
}

impl Services {
    /// Carries out an action or a compensation, and records it as `x.step`. Returns false if the service refuses.
    pub fn call(
        &mut self,
        env: &mut Env,
        options: &Options,
        saga: usize,
        node: NodeId,
        is_compensation: bool,
    ) -> bool {
        let earlier = self.effects.get(&(saga, node));
        planted!(NoBarrier in options =>
            let earlier = earlier.filter(|it| is_compensation || **it == Effect::Booked));
        let (what, effect) = match (earlier, is_compensation) {
            (Some(Effect::Booked), true) => ("cancelled", Some(Effect::Compensated)),
            (None, true) => ("nothing-to-cancel", Some(Effect::Compensated)),
            (Some(Effect::Compensated), true) | (Some(Effect::Booked), false) => ("repeated", None),
            (Some(Effect::Compensated), false) => ("barred", None),
            (_, false) if self.refusals.get(&saga) == Some(&node) => ("refused", None),
            (_, false) => ("booked", Some(Effect::Booked)),
        };
        self.effects.extend(effect.map(|effect| ((saga, node), effect)));
        env.statistics.increase(what, 1);
        env.cause = env.record(node, Kind::Extension("step".into()), || {
            Details::named(what).op(OpId(saga as u64)).field("service", service_name(node))
        });
        let later = self.booked(saga).find(|other| *other > node);
        if let Some(later) = later.filter(|_| what == "cancelled") {
            self.fail(REVERSE_ORDER, format!("{node:?} has undone its step of saga {saga} before {later:?}"));
        }
        what != "refused"
    }

    /// A finished saga has all its steps done, or none.
    pub fn check_outcome(&mut self, saga: usize, record: &Transaction) {
        let booked: Vec<NodeId> = self.booked(saga).collect();
        let expected = if record.status == Status::Succeed { record.branches.len() } else { 0 };
        if record.status.is_final() && booked.len() != expected {
            let status = record.status.name();
            self.fail(
                ALL_OR_NOTHING,
                format!("saga {saga} has the status {status}, and the steps of {booked:?} are done"),
            );
        }
    }

    pub fn booked(&self, saga: usize) -> impl Iterator<Item = NodeId> {
        let steps = self.effects.range((saga, NodeId(0))..(saga + 1, NodeId(0)));
        steps.filter(|(_, effect)| **effect == Effect::Booked).map(|((_, node), _)| *node)
    }

    fn fail(&mut self, check: &'static str, detail: String) {
        self.violation.get_or_insert(Violation { check, detail });
    }
}
