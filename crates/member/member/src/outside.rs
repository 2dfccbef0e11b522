//! Reports the logs and name servers that hang. The member serves without them.

use os::{LogQueue, LogStatus};
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};

pub(crate) struct Outside;

impl Collector for Outside {
    fn write_metrics(&self, text: &mut Text) {
        text.counter(
            "althing_log_lines_dropped_total",
            "Lines that a log lacks because its output was blocked or failed.",
            LogQueue::statuses().iter().map(|log| log.dropped_lines).sum::<u64>(),
        );
    }

    fn report_health(&self, report: &mut Report) {
        for LogStatus { output, blocked_for, dropped_lines, is_blocked, .. } in LogQueue::statuses() {
            if is_blocked {
                let seconds = blocked_for.as_secs();
                report.add(Condition::warning(
                    "log_blocked",
                    format_args!("its log to {output} has been blocked for {seconds}s (dropped lines: {dropped_lines})"),
                    "check what reads that output, or its file system; the member serves data, but refuses administration while no output takes its audit log",
                ));
            }
        }
        if let Some(slowest) = dial::slow_lookups().into_iter().max_by_key(|lookup| lookup.took) {
            report.add(Condition::warning(
                "name_lookups_slow",
                format_args!("the lookup of {} took {}s or more", slowest.authority, slowest.took.as_secs()),
                "check each name server in its /etc/resolv.conf; the member uses the addresses that it found last, which a restart forgets",
            ));
        }
    }
}
