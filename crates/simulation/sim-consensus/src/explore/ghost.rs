//! Ghost state: the part of the execution history that the invariants of later states refer to.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use consensus::{FaultModel, Token};
use sim_kernel::Violation;
use types::{Epoch, Fingerprinter, NodeId, Slot};

use super::local::Seen;

/// What every state is judged by, as [`Violation::check`] names it.
pub const PROMISES: [&str; 7] = [
    "one leader per epoch",
    "leader completeness",
    "agreement per slot",
    "durable while committed",
    "apply after durable",
    "reads see what was committed",
    "invariant of the core",
];

/// The promises of a cluster, as [`Violation`] names them when they do not hold.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Ghost {
    leaders: BTreeMap<Epoch, NodeId>,
    /// From slot 1 on.
    committed: Vec<Committed>,
    /// Reads that are not answered, and what they must at least see.
    floors: BTreeMap<u64, Slot>,
}

#[derive(Clone, Debug, Hash)]
struct Committed {
    entry: u128,
    /// The epoch of the node that reported it first.
    epoch: Epoch,
}

impl Ghost {
    pub(super) fn fingerprint(&self) -> u128 {
        let mut into = Fingerprinter::default();
        self.hash(&mut into);
        into.write_u8(0);
        into.finish128()
    }

    /// The same promises, made by nodes of other names.
    pub(super) fn renamed(&self, name: impl Fn(NodeId) -> NodeId) -> Ghost {
        let renamed = |epoch: Epoch| match epoch.proposer {
            NodeId(0) => epoch,
            proposer => Epoch { proposer: name(proposer), ..epoch },
        };
        let leaders = self.leaders.iter().map(|(epoch, node)| (renamed(*epoch), name(*node))).collect();
        let committed = self.committed.iter().map(|it| Committed { epoch: renamed(it.epoch), ..*it });
        Ghost { leaders, committed: committed.collect(), floors: self.floors.clone() }
    }

    fn last(&self) -> Slot {
        Slot(self.committed.len() as u64)
    }

    /// Whether it is known that `node` leads in `epoch`.
    pub(super) fn is_led(&self, epoch: Epoch, node: NodeId) -> bool {
        self.leaders.get(&epoch) == Some(&node)
    }

    /// A client asked for a read point: everything reported until now must be below it.
    pub(super) fn asked(&mut self, token: Token) {
        let floor = self.last();
        self.floors.insert(token.0, floor);
    }

    /// A node leads with this log.
    pub(super) fn leads(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        log: impl FnOnce() -> BTreeMap<Slot, u128>,
    ) -> Result<(), Violation> {
        match self.leaders.insert(epoch, node) {
            Some(other) if other == node => Ok(()),
            Some(other) => Err(Violation {
                check: "one leader per epoch",
                detail: format!("{other:?} and {node:?} both lead in {epoch:?}"),
            }),
            None => self.is_complete(node, epoch, &log()),
        }
    }

    fn is_complete(&self, node: NodeId, epoch: Epoch, log: &BTreeMap<Slot, u128>) -> Result<(), Violation> {
        let missing = (1..)
            .map(Slot)
            .zip(&self.committed)
            .find(|(slot, committed)| committed.epoch < epoch && log.get(slot) != Some(&committed.entry));
        let Some((slot, committed)) = missing else { return Ok(()) };
        let before = committed.epoch;
        let detail = format!("{node:?} leads in {epoch:?} without slot {slot}, committed in {before:?}");
        Err(Violation { check: "leader completeness", detail })
    }

    /// A node reported something.
    pub(super) fn see(&mut self, node: NodeId, seen: &Seen) -> Result<(), Violation> {
        match *seen {
            Seen::Committed { slot, entry, epoch } => self.commit(node, slot, Committed { entry, epoch }),
            Seen::ReadReady { token, at } => {
                let floor = self.floors.remove(&token.0).unwrap_or_default();
                if at >= floor {
                    return Ok(());
                }
                let detail =
                    format!("{node:?} lets a read see slot {at}, {floor} was committed when it was asked");
                Err(Violation { check: "reads see what was committed", detail })
            }
        }
    }

    fn commit(&mut self, node: NodeId, slot: Slot, committed: Committed) -> Result<(), Violation> {
        let next = self.last().next();
        if slot == next {
            self.committed.push(committed);
            return Ok(());
        }
        let known = usize::try_from(slot.prev().0).ok().and_then(|index| self.committed.get(index));
        match known {
            Some(known) if known.entry == committed.entry => Ok(()),
            Some(_) => Err(Violation {
                check: "agreement per slot",
                detail: format!("{node:?} reports another entry of slot {slot}"),
            }),
            None => Err(Violation {
                check: "no gaps",
                detail: format!("{node:?} reports slot {slot}, the next one to be reported is {next}"),
            }),
        }
    }

    /// Everything reported is durable on a quorum, for ever: `durable` are the nodes' entries.
    pub(super) fn is_durable<'a>(
        &self,
        fault: FaultModel,
        durable: impl Iterator<Item = &'a BTreeMap<Slot, u128>> + Clone,
    ) -> Result<(), Violation> {
        for (slot, committed) in (1..).map(Slot).zip(&self.committed) {
            let nodes = durable.clone().count() as u64;
            let holds = |held: &&BTreeMap<Slot, u128>| held.get(&slot) == Some(&committed.entry);
            let holders = durable.clone().filter(holds).count() as u64;
            if holders < fault.quorum(nodes) {
                let detail = format!("slot {slot} is committed, and durable on {holders} of {nodes}");
                return Err(Violation { check: "durable while committed", detail });
            }
        }
        Ok(())
    }
}
