//! Tests the lender against a machine that only notes its work.

use std::sync::mpsc;
use std::time::Duration;

use types::Slot;

use super::*;
use crate::inline_apply::tests::{committed, put};
use crate::inputs::CoreInput;
use crate::mailbox::Mailbox;
use crate::toy::ToyBinding;

/// The place of a run, and the first slot of each of its inputs.
pub(crate) type Run = (Place, Vec<u64>);

/// It reports the slots that it is given as applied. A run waits while `gate` is locked.
pub(crate) struct Noting {
    pub(crate) runs: mpsc::Sender<Run>,
    pub(crate) gate: Arc<Mutex<()>>,
}

impl Apply for Noting {
    fn apply(
        &mut self,
        inputs: &mut Vec<ApplyInput>,
        place: Place,
        reports: &mut Vec<AppliedReport>,
    ) -> Result<Upkeep, NodeError> {
        drop(lock(&self.gate));
        let slots = first_slots(&std::mem::take(inputs));
        for &slot in &slots {
            reports.push(AppliedReport { upto: Slot(slot), bytes: 0, own: Vec::new(), skipped: false });
        }
        self.runs.send((place, slots)).ok();
        Ok(Upkeep::default())
    }

    fn end(self: Box<Self>) {}
}

fn first_slots(inputs: &[ApplyInput]) -> Vec<u64> {
    let first = |input: &ApplyInput| match input {
        ApplyInput::Committed { first, .. } => Some(first.0),
        _ => None,
    };
    inputs.iter().filter_map(first).collect()
}

impl Lender {
    /// Has its machine, which needs no upkeep.
    pub(crate) fn noting(machine: Noting, never_blocks: bool, loan: Arc<Loan>) -> Lender {
        let inline = InlineCheck { never_blocks, ..InlineCheck::of::<ToyBinding>() };
        let mut lender = Lender::new(Box::new(machine), inline, loan, Arc::new(Scheduler::start(4).unwrap()));
        lender.handle_returned(Upkeep::default());
        lender
    }

    /// Empties the backlog, and returns the first slot of each run of entries in it.
    pub(crate) fn take_backlog(&mut self) -> Vec<u64> {
        first_slots(&std::mem::take(&mut self.backlog))
    }
}

struct Rig {
    lender: Lender,
    core: Arc<Mailbox<CoreInput<raft::Raft>>>,
    runs: mpsc::Receiver<Run>,
    gate: Arc<Mutex<()>>,
}

impl Rig {
    fn new(never_blocks: bool) -> Rig {
        let (core, gate) = (Arc::new(Mailbox::new(1, 1)), Arc::<Mutex<()>>::default());
        let (report, runs) = mpsc::channel();
        let loan = Loan::new(core.clone(), crate::core_thread::tests::shared());
        let lender = Lender::noting(Noting { runs: report, gate: gate.clone() }, never_blocks, loan);
        Rig { lender, core, runs, gate }
    }

    fn apply(&mut self, slot: u64, value_len: usize, runner: Runner) -> Option<Place> {
        self.lender.queue(&mut vec![committed(slot, put(value_len))]);
        self.lender.apply(Time(0), runner, &mut Vec::new())
    }

    fn take_back(&mut self) {
        loop {
            let mut inputs = Vec::new();
            self.core.take_now(&mut inputs);
            if let Some(CoreInput::Returned(upkeep)) = inputs.pop() {
                return self.lender.handle_returned(upkeep);
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

const LONG: usize = 1 << 20;

/// `InlineApplyIsSmall`.
#[sim_test::test]
fn only_short_work_is_applied_outside_the_pool_and_only_memory_in_the_turn() {
    for (never_blocks, runner, value_len, place) in [
        (true, Runner::Sender, 1, Place::Turn),
        (true, Runner::Pool, 1, Place::Turn),
        (true, Runner::BlockingSender, LONG, Place::Pool),
        (false, Runner::Sender, 1, Place::Pool),
        (false, Runner::Pool, 1, Place::Pool),
        (false, Runner::BlockingSender, 1, Place::AfterTurn),
        (false, Runner::BlockingSender, LONG, Place::Pool),
    ] {
        let mut rig = Rig::new(never_blocks);
        assert_eq!(rig.apply(1, value_len, runner), Some(place));
        rig.lender.loan.apply_left();
        assert_eq!(rig.runs.recv().unwrap(), (place, vec![1]));
    }
}

#[sim_test::test]
fn upkeep_is_left_to_the_pool_and_waits_until_it_is_due() {
    let mut rig = Rig::new(true);
    rig.lender.handle_returned(Upkeep { due_at: Some(Time(5)), needs_pool: true });
    assert_eq!(rig.lender.apply(Time(4), Runner::Sender, &mut Vec::new()), None);
    assert_eq!(rig.lender.apply(Time(5), Runner::Sender, &mut Vec::new()), Some(Place::Pool));
    assert_eq!(rig.lender.deadline(), None, "a lent machine wakes nobody");
    rig.take_back();
    rig.lender.handle_returned(Upkeep { due_at: None, needs_pool: true });
    assert_eq!(rig.apply(1, 1, Runner::Sender), Some(Place::Pool));
}

/// `TurnNeverWaitsForMachine`.
#[sim_test::test]
fn entries_wait_in_order_while_the_machine_is_lent() {
    let mut rig = Rig::new(true);
    let gate = rig.gate.clone();
    let stall = lock(&gate);
    assert_eq!(rig.apply(1, LONG, Runner::Sender), Some(Place::Pool));
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!([2, 3].map(|slot| rig.apply(slot, 1, Runner::Sender)), [None, None]);
    drop(stall);
    rig.take_back();
    assert_eq!(rig.apply(4, 1, Runner::Sender), Some(Place::Turn));
    assert_eq!(Vec::from_iter(rig.runs.try_iter()), [(Place::Pool, vec![1]), (Place::Turn, vec![2, 3, 4])]);
}

#[sim_test::test]
fn only_a_clean_stop_applies_what_is_left() {
    for (is_clean, applied) in [(true, &[1, 2][..]), (false, &[])] {
        let mut rig = Rig::new(false);
        let loan = rig.lender.loan.clone();
        loan.shared.checkpoints_at_end.store(is_clean, Ordering::Relaxed);
        assert_eq!(rig.apply(1, 1, Runner::BlockingSender), Some(Place::AfterTurn));
        assert_eq!(rig.apply(2, 1, Runner::BlockingSender), None);
        rig.lender.end();
        loan.end();
        loan.apply_left();
        assert_eq!(Vec::from_iter(rig.runs.iter().flat_map(|(_, slots)| slots)), applied);
    }
}
