//! Names the services whose requests keep failing.

use std::collections::VecDeque;
use std::time::Duration;

use serving::health::{Condition, Requests};

use crate::Context;

const INTERVAL: Duration = Duration::from_secs(2);

/// A service fails if in each of so many intervals at least one request in [`ONE_IN`] does. An election is over sooner.
const INTERVALS: usize = 3;
const ONE_IN: u64 = 4;

pub async fn run(context: Context) {
    let mut history = VecDeque::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        history.push_back(context.collectors.health().requests);
        if history.len() > INTERVALS {
            context.health.state().of_services = conditions(history.make_contiguous());
            history.pop_front();
        }
    }
}

/// `history` has the totals at the ends of consecutive intervals.
fn conditions(history: &[Vec<Requests>]) -> Vec<Condition> {
    let failing = |Requests { service, .. }: &Requests| {
        let (mut all, mut failed) = (0, 0);
        for ends in history.windows(2) {
            let [before, after] = [0, 1].map(|end| ends[end].iter().find(|it| it.service == *service));
            let count = after?.count.checked_sub(before?.count)?;
            failed +=
                after?.errors.checked_sub(before?.errors).filter(|it| *it > 0 && it * ONE_IN >= count)?;
            all += count;
        }
        Some(Condition::critical(
            "requests_failing",
            format_args!("{failed} of the last {} {service} requests failed", all.max(failed)),
            "the errors that clients get, the other findings and the member's log name the cause",
        ))
    };
    history.last().into_iter().flatten().filter_map(failing).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_and_frequent_errors_are_a_condition() {
        let causes = |totals: [(u64, u64); 4]| -> Vec<String> {
            let one =
                |(count, errors)| vec![Requests { service: "redis".to_owned(), count, errors, seconds: 0.0 }];
            conditions(&totals.map(one)).into_iter().map(|condition| condition.cause).collect()
        };
        assert_eq!(
            causes([(0, 0), (10, 5), (20, 10), (30, 15)]),
            ["15 of the last 30 redis requests failed"]
        );
        assert!(causes([(0, 0), (10, 10), (20, 20), (30, 20)]).is_empty(), "it is over");
        assert!(causes([(0, 0), (10, 1), (20, 2), (30, 3)]).is_empty(), "they are rare");
        assert!(causes([(9, 9); 4]).is_empty(), "it is idle");
        assert!(causes([(90, 90), (99, 99), (5, 5), (9, 9)]).is_empty(), "its counters were reset");
    }
}
