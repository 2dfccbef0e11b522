//! Whatever the clocks have done, keys expire again once they are right.

use std::time::Duration;

use anyhow::ensure;

use crate::{Target, Workload, net};

const WRITE: &str = "set expiring 1 px 300";
const PAUSE: Duration = Duration::from_millis(600);

/// A key that is written before the keyspace's time is set back keeps its late deadline, so one attempt proves nothing.
const ATTEMPTS: usize = 30;

/// A client that keeps writing a short-lived key, in the keyspace with this name.
pub struct Expiry(pub &'static str);

impl Workload for Expiry {
    /// By member: whether a key expired at the end.
    type History = Vec<bool>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<bool>> {
        cluster.client(self.0, PAUSE, net::redis, |connection| connection.call(WRITE).map(drop));
        cluster.read_everywhere(self.0, |member| {
            let mut connection = net::redis(member)?;
            for _ in 0..ATTEMPTS {
                connection.call(WRITE)?;
                std::thread::sleep(PAUSE);
                if connection.call("exists expiring")? == "0" {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    fn check(history: &Vec<bool>) -> anyhow::Result<String> {
        for (has_expired, member) in history.iter().zip(1..) {
            ensure!(*has_expired, "keys no longer expire at n{member}");
        }
        Ok("keys expire at every member".to_owned())
    }
}
