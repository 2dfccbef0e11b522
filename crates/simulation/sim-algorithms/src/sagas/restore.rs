//! After a run, every earlier state of each finished saga is restored and resumed. The services still remember how it has ended.

use saga_core::{Answer, Millis, Status, Step, Target, Transaction};
use sim_kernel::Violation;
use types::planted;

use super::services::ALL_OR_NOTHING;
use super::{SAGA_SECONDS, Sagas};

impl Sagas {
    /// No service may be told the opposite of what it has done.
    pub(super) fn check_restores(&self, now: Millis) -> Result<(), Violation> {
        let overdue = now + Millis::from(SAGA_SECONDS) * 1000;
        for (saga, past) in self.past.iter().filter(|(saga, _)| self.records[saga - 1].status.is_final()) {
            let is_booked = self.services.booked(*saga).count() == past.branches.len();
            let mut record = past.clone();
            let is_in_doubt = record.needs_decision();
            planted!(ForkIgnored in self.options => let is_in_doubt = false);
            if is_in_doubt {
                // The operator asks the services.
                let resumed = if is_booked { record.resume_forward() } else { record.resume_backward() };
                resumed.expect("an undecided saga can go either way");
            }
            let calls = finish(&mut record, overdue);
            let agrees = |call: &Target| matches!(call, Target::Forward(_)) == is_booked;
            if !calls.iter().all(agrees) || (record.status == Status::Succeed) != is_booked {
                let status = self.records[saga - 1].status.name();
                let detail =
                    format!("saga {saga} had the status {status}, and after a restore it calls {calls:?}");
                return Err(Violation { check: ALL_OR_NOTHING, detail });
            }
        }
        Ok(())
    }
}

/// Returns its calls. A barrier answers a repeated or late call with success.
fn finish(record: &mut Transaction, mut now: Millis) -> Vec<Target> {
    let (mut calls, mut answers) = (Vec::new(), Vec::new());
    loop {
        record.advance(&std::mem::take(&mut answers), now);
        match record.next_step(now) {
            Step::Finished => return calls,
            Step::SleepUntil(due) => now = due,
            Step::Call(targets) => {
                answers.extend(targets.iter().map(|target| (*target, Answer::Success)));
                calls.extend(targets);
            }
        }
    }
}
