//! Large removals take effect at once, and the members free the memory in the background.

use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::redis::Connection;

use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(400);

/// One operation in this many builds the set again. It has no common factor with a client's round through the members.
const REBUILD_EVERY: u64 = 11;

/// Enough that the removal leaves work for later steps, and that the rest is freed in the background.
const MEMBERS: usize = 2_200;
const REMOVAL: &str = "zremrangebyscore removals 100 1149";

/// The length, the score of a removed member and that of another: before the set exists, and ever after.
const STATES: [&str; 2] = ["0 nil nil", "1150 nil 2000"];

const FREEING_ATTEMPTS: usize = 50;

/// A client that keeps building a sorted set and removing half of it, in the keyspace with this name.
pub struct Removals(pub &'static str);

/// What the client saw.
pub struct History {
    states: Vec<String>,
    /// By member, after a last deletion: how many more values it had freed in the background, and how many still waited.
    freeing: Vec<(u64, u64)>,
}

impl Workload for Removals {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let (mut states, mut sent) = (Vec::new(), 0);
        cluster.client(self.0, PAUSE, net::redis, |connection| {
            sent += 1;
            if sent % REBUILD_EVERY == 1 {
                transaction(connection, &["unlink removals".into(), fill(), REMOVAL.into()])?;
            }
            let score = |number| format!("zscore removals {}", member(number));
            states.push(transaction(connection, &["zcard removals".into(), score(500), score(2_000)])?);
            Ok(())
        });
        let freeing =
            cluster.read_everywhere(self.0, |address| delete_and_wait(&mut net::redis(address)?))?;
        Ok(History { states, freeing })
    }

    fn check(History { states, freeing }: &History) -> anyhow::Result<String> {
        for state in states {
            ensure!(
                STATES.contains(&state.as_str()),
                "after a removal, the length and two scores are {state}"
            );
        }
        for ((_, pending), member) in freeing.iter().zip(1..) {
            ensure!(*pending == 0, "n{member} does not free {pending} deleted values");
        }
        // A member that does not host the shard has nothing to free.
        ensure!(
            freeing.iter().any(|(freed, _)| *freed > 0),
            "no member frees a large value in the background"
        );
        Ok(format!("{} reads saw whole removals, and large values are freed in the background", states.len()))
    }
}

fn member(number: usize) -> String {
    format!("{number:030}")
}

fn fill() -> String {
    let pairs = (0..MEMBERS).map(|number| format!(" {number} {}", member(number)));
    format!("zadd removals{}", String::from_iter(pairs))
}

/// Returns the words of the commands' replies.
fn transaction(connection: &mut Connection, commands: &[String]) -> anyhow::Result<String> {
    let lines = [&["multi".to_owned()], commands, &["exec".to_owned()]].concat();
    connection.send_lines(&lines)?;
    let mut replies = lines.iter().map(|_| connection.read_text()).collect::<anyhow::Result<Vec<_>>>()?;
    replies.pop().context("EXEC has a reply")
}

fn delete_and_wait(connection: &mut Connection) -> anyhow::Result<(u64, u64)> {
    let count = |connection: &mut Connection, name| anyhow::Ok(connection.info(name)?.parse::<u64>()?);
    let (before, mut counts) = (count(connection, "lazyfreed_objects")?, (0, 0));
    transaction(connection, &[fill(), "unlink removals".into()])?;
    for _ in 0..FREEING_ATTEMPTS {
        let freed = count(connection, "lazyfreed_objects")?.saturating_sub(before);
        counts = (freed, count(connection, "lazyfree_pending_objects")?);
        if matches!(counts, (1.., 0)) {
            break;
        }
        std::thread::sleep(PAUSE / 4);
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_member_with_a_score_is_rejected_and_so_is_a_value_that_is_not_freed() {
        let check = |state: &str, freeing| {
            Removals::check(&History { states: vec![state.to_owned()], freeing: vec![freeing] }).is_ok()
        };
        assert!(check(STATES[1], (1, 0)));
        assert!(!check("1150 500 2000", (1, 0)) && !check(STATES[1], (0, 0)) && !check(STATES[1], (1, 1)));
    }
}
