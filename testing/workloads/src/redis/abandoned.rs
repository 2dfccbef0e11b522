//! A command that its client gave up at a cut-off member never runs: it overwrites no newer value and consumes no job.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::sentinels::master;
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_secs(1);

/// How long a client waits before it hangs up, and the member then has to notice that.
const PATIENCE: Duration = Duration::from_millis(200);

/// An impatient client at each member, in the keyspace with this name.
pub struct Abandoned(pub &'static str);

impl Workload for Abandoned {
    /// For each round: its name, its value and the length of its queue at the end.
    type History = Vec<(String, String, u64)>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let rounds =
            cluster.pinned_clients(self.0, PAUSE, |member, (count, names): &mut (usize, Vec<String>)| {
                *count += 1;
                let name = format!("{member}/{count}");
                if self.abandon(member, &name)? {
                    let others: Vec<_> =
                        cluster.addresses(self.0).iter().filter(|it| **it != member).collect();
                    let mut other = net::redis(*others[*count % others.len()])?;
                    other.call(&format!("set value:{name} new"))?;
                    other.call(&format!("lpush queue:{name} job"))?;
                    names.push(name);
                }
                Ok(())
            });
        let found = cluster.read_everywhere(self.0, |member| {
            let mut connection = net::redis(member)?;
            let read = |name: &String| {
                let value = connection.call(&format!("get value:{name}"))?;
                Ok((name.clone(), value, connection.call(&format!("llen queue:{name}"))?.parse()?))
            };
            rounds.iter().flat_map(|(_, names)| names).map(read).collect::<anyhow::Result<Vec<_>>>()
        })?;
        Ok(found.concat())
    }

    fn check(history: &Self::History) -> anyhow::Result<String> {
        for (name, value, jobs) in history {
            ensure!(*jobs == 1, "queue:{name} has {jobs} jobs instead of 1, after an abandoned BRPOP");
            ensure!(value == "new", "value:{name} is {value}, after an abandoned SET");
        }
        Ok(format!("{} reads found no effect of an abandoned command", history.len()))
    }
}

impl Abandoned {
    /// Sends commands and hangs up. Returns whether the member was cut off throughout; otherwise they may be on their way to a leader.
    fn abandon(&self, member: SocketAddr, name: &str) -> anyhow::Result<bool> {
        let (started, is_cut_off) = (Instant::now(), || master(member, self.0).map(|it| it.is_none()));
        for command in [format!("brpop queue:{name} 1"), format!("set value:{name} old")] {
            if !is_cut_off()? {
                return Ok(false);
            }
            let mut connection = net::redis(member)?;
            connection.send_lines(&[command])?;
            std::thread::sleep(PATIENCE);
        }
        std::thread::sleep(PATIENCE);
        Ok(is_cut_off()? && started.elapsed() < 5 * PATIENCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_value_and_a_consumed_job_are_rejected() {
        let check = |value: &str, jobs| Abandoned::check(&vec![(String::new(), value.to_owned(), jobs)]);
        assert!(check("new", 1).is_ok());
        assert!(check("old", 1).is_err() && check("new", 0).is_err());
    }
}
