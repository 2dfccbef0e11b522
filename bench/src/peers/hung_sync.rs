//! How long other requests take while the sync of a busy keyspace hangs. `e2e hung-sync` checks the same without a clock.

use e2e::hung_sync::{Answered, Victim, observe};

use super::{Kind, Run};

/// Whose sync hangs, and the names of its rows.
const CASES: [(Victim, &str, &str); 3] = [
    (Victim::Sole, "`PING`, one member", "`GET` of another keyspace, one member"),
    (Victim::Leader, "`PING`, leader of 3 members", "`GET` of another keyspace, leader of 3 members"),
    (Victim::Follower, "`PING`, follower of 3 members", "`GET` of another keyspace, follower of 3 members"),
];

pub fn measure(run: &mut Run) {
    for (victim, ping, read) in CASES {
        match run.start(|build| observe(build, victim)) {
            Ok(builds) => {
                let millis = |time: fn(&Answered) -> std::time::Duration| -> Vec<f64> {
                    builds.iter().map(|answered| time(answered).as_secs_f64() * 1e3).collect()
                };
                run.add((Kind::HungSync, "", ping), None, &millis(|it| it.ping_max));
                run.add((Kind::HungSync, "", read), None, &millis(|it| it.read_max));
            }
            Err(error) => run.fail(&error),
        }
    }
}
