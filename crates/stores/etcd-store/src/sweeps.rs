//! Schedules the removal of compacted revisions.
//!
//! The node removes them, and writes wait meanwhile. So it works in short steps with pauses, and speeds up only as history
//! grows or while a defragmentation waits.

use std::time::Duration;

use storage::EngineError;
use types::Time;

use crate::Machine;

/// Changes that a step goes through, which takes less than a millisecond, and the pause after it: some 12,000 a second.
const STEP: u64 = 128;
const PAUSE: Duration = Duration::from_millis(10);

/// Changes that go for each that comes, at least.
const AHEAD: u64 = 2;

/// The most changes of one step. After a large deletion the steps follow each other without a pause, until they have made up for it.
const STEP_MAX: u64 = 4096;

/// See the module's description.
#[derive(Debug, Default)]
pub(crate) struct Sweeps {
    next: Time,
    /// How many keys had been changed at the last step. One revision may change many.
    changed_keys: u64,
}

impl Sweeps {
    /// When the next step should be made if nothing is written before.
    pub(crate) fn due(&self, kv: &Machine) -> Option<Time> {
        kv.is_sweep_due().then_some(self.next)
    }

    /// Makes a step if it is time for one.
    pub(crate) fn go_on(&mut self, kv: &mut Machine, now: Time, is_urgent: bool) -> Result<(), EngineError> {
        let written = kv.changed_keys() - self.changed_keys;
        if kv.is_sweep_due() {
            if now < self.next && written * AHEAD < STEP {
                return Ok(());
            }
            let step = (written * AHEAD).clamp(STEP, STEP_MAX);
            kv.sweep(step as usize)?;
            self.changed_keys += written.min(step / AHEAD);
            self.next = if is_urgent || step == STEP_MAX { now } else { now + PAUSE };
        } else {
            self.changed_keys = kv.changed_keys();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use etcd_machine::{Caller, Command, Content, PutRequest};
    use types::{Batch, Epoch, SessionId, WallTime, Wire};

    use super::*;

    /// Puts one key again and again.
    struct Store {
        kv: state_machine::Applier<Machine>,
        number: u64,
    }

    impl Store {
        /// The session begins with no command.
        fn run(&mut self, command: Option<Command>) {
            let body = command.map(|command| command.by(Caller::Server).to_bytes()).unwrap_or_default();
            let command = types::Command { session: SessionId(1), number: self.number, acked_below: 1, body };
            let batch = Batch { wall: WallTime(0), commands: vec![command] };
            let next = self.kv.applied().0.next();
            self.kv.apply(next, &[(Epoch::of(1), Content::Commands(batch.to_bytes()))]).unwrap();
            self.number += 1;
        }

        fn put(&mut self) {
            self.run(Some(Command::Put(PutRequest { key: "k".into(), ..PutRequest::default() })));
        }
    }

    /// A thousand changes whose remains nobody has begun to remove.
    fn compacted() -> (Store, Sweeps) {
        let mut store = Store { kv: Machine::open(node::StateEngine::memory()).unwrap(), number: 0 };
        let mut sweeps = Sweeps::default();
        store.run(None);
        (0..1000).for_each(|_| store.put());
        sweeps.go_on(store.kv.machine_mut(), Time(0), false).unwrap();
        assert_eq!(sweeps.due(store.kv.machine()), None, "nothing is compacted");
        store.run(Some(Command::Compact { revision: store.kv.machine().revision() }));
        assert_eq!(sweeps.due(store.kv.machine()), Some(Time(0)));
        (store, sweeps)
    }

    #[test]
    fn removal_goes_on_in_steps_while_nothing_is_written() {
        let (mut store, mut sweeps) = compacted();
        let mut steps = Vec::new();
        while let Some(due) = sweeps.due(store.kv.machine()) {
            steps.push(due);
            sweeps.go_on(store.kv.machine_mut(), due, false).unwrap();
        }
        let expected: Vec<_> = (0..8).map(|step| Time(0) + PAUSE * step).collect();
        assert_eq!(steps, expected);
    }

    #[test]
    fn removal_overtakes_writing() {
        let (mut store, mut sweeps) = compacted();
        let mut written = 0;
        while sweeps.due(store.kv.machine()).is_some() {
            store.put();
            written += 1;
            // The clock stands still.
            sweeps.go_on(store.kv.machine_mut(), Time(0), false).unwrap();
        }
        assert!((400..=512).contains(&written), "{written}");
    }

    #[test]
    fn removal_overtakes_transactions_of_many_keys() {
        let (mut store, mut sweeps) = compacted();
        let put = |key: u8| {
            etcd_machine::RequestOp::Put(PutRequest { key: vec![key].into(), ..PutRequest::default() })
        };
        for _ in 0..6 {
            store.run(Some(Command::Txn(etcd_machine::TxnRequest {
                success: (0..100).map(put).collect(),
                ..Default::default()
            })));
            sweeps.go_on(store.kv.machine_mut(), Time(0), false).unwrap();
        }
        assert_eq!(sweeps.due(store.kv.machine()), None);
    }

    #[test]
    fn whoever_waits_for_room_does_not_wait_for_pauses() {
        let (mut store, mut sweeps) = compacted();
        while let Some(due) = sweeps.due(store.kv.machine()) {
            assert_eq!(due, Time(0));
            sweeps.go_on(store.kv.machine_mut(), due, true).unwrap();
        }
    }
}
