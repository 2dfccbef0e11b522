//! The failures of background tasks, as a metric and as conditions.

use supervisor::Failures;

use crate::health::{Condition, Report};
use crate::prometheus::{Collector, Text, quoted};

/// Reports what the supervisor has seen in this process.
pub struct TaskFailures;

impl Collector for TaskFailures {
    fn write_metrics(&self, text: &mut Text) {
        let name = "althing_task_failures_total";
        text.family(name, "counter", "Panics and errors that ended a background task.");
        for Failures { task, count, .. } in supervisor::failures() {
            text.sample(name, &format!("task={}", quoted(&task)), count);
        }
    }

    /// The error itself is only logged: it may quote data that not every user may read.
    fn report_health(&self, report: &mut Report) {
        let failures = supervisor::failures();
        for Failures { task, broken_invariant, .. } in &failures {
            if let Some(invariant) = broken_invariant {
                report.add(Condition::warning(
                    "invariant_broken",
                    format_args!("the background task {task:?} has broken its invariant {invariant}"),
                    "report the error in the member's log as a bug; this warning lasts until the member restarts",
                ));
            }
        }
        for Failures { task, count, has_stopped, .. } in failures.into_iter().filter(Failures::is_current) {
            report.add(match has_stopped {
                true => Condition::critical(
                    "task_stopped",
                    format_args!("the background task {task:?} has failed and stopped"),
                    "restart the member, and report the error in its log as a bug",
                ),
                false => Condition::warning(
                    "task_failing",
                    format_args!(
                        "the background task {task:?} has failed and is being retried (failures: {count})"
                    ),
                    "search the member's log for \"a background task failed\"",
                ),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[sim_test::test]
    async fn a_broken_invariant_is_named_with_its_task_and_without_its_details() {
        let mut runs = 0;
        let service = supervisor::supervise("planner", (), |()| {
            runs += 1;
            let run = runs;
            async move {
                types::assert_invariant!(run > 1, KeepsHosts, "a secret key");
            }
        });
        service.await;

        let mut report = Report::default();
        TaskFailures.report_health(&mut report);
        let broken = report.conditions.iter().find(|condition| condition.name == "invariant_broken").unwrap();
        assert_eq!(broken.cause, "the background task \"planner\" has broken its invariant KeepsHosts");
    }
}
