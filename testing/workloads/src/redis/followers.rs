//! A follower that keeps moving from member to member holds only committed writes, whole transactions, and in the end the same data.

mod fallback;
mod follower;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::redis::Connection;

pub use self::fallback::Fallback;
use self::follower::{Data, Follower};
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(250);

/// The follower stays for so many steps of the stream, and is then away for so long.
const STEPS_PER_VISIT: usize = 8;
const ABSENCE: Duration = Duration::from_millis(600);

/// The journal only grows, and `count` is its length.
const APPEND: &str = "redis.call('rpush', 'journal', ARGV[1]) return redis.call('incr', 'count')";

/// How to read each key that the clients write.
const READS: [(&str, &str); 5] = [
    ("journal", "lrange journal 0 -1"),
    ("count", "get count"),
    ("queue", "lrange queue 0 -1"),
    ("pool", "sort pool alpha"),
    ("brief", "get brief"),
];

/// Two writers and a follower, in the keyspace with this name. Every member must host it.
pub struct Followers(pub &'static str);

/// What the follower held.
pub struct History {
    follower: Follower,
    /// By member: its data, and the follower's after it has caught up there.
    ends: Vec<[Data; 2]>,
}

impl Workload for Followers {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let (mut follower, numbers) = (Follower::default(), AtomicU64::new(0));
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    cluster.client(self.0, PAUSE, net::redis, |it| {
                        write(it, numbers.fetch_add(1, Ordering::Relaxed))
                    })
                });
            }
            for address in cluster.addresses(self.0).iter().cycle().take_while(|_| !cluster.is_finishing()) {
                // A visit that fails leaves the follower where it was.
                follower
                    .connect(*address)
                    .and_then(|mut link| (0..STEPS_PER_VISIT).try_for_each(|_| follower.step(&mut link)))
                    .ok();
                std::thread::sleep(ABSENCE);
            }
        });
        let ends = cluster.read_everywhere(self.0, |address| catch_up(&mut follower, address))?;
        Ok(History { follower, ends })
    }

    fn check(History { follower, ends }: &History) -> anyhow::Result<String> {
        ensure!(follower.faults.is_empty(), "the stream is wrong: {}", follower.faults[0]);
        for ([ours, theirs], member) in ends.iter().zip(1..) {
            ensure!(ours == theirs, "n{member} has {ours:?}, and its follower {theirs:?}");
        }
        let journal = ends.last().and_then(|[ours, _]| ours.get("journal")).context("nothing was written")?;
        for held in &follower.replaced_journals {
            ensure!(
                journal.starts_with(held),
                "a follower held the journal {held:?}, but {journal:?} was committed"
            );
        }
        ensure!(follower.resumptions > 0, "the follower never resumed");
        Ok(format!(
            "{} appends reached a follower in {} copies and {} resumptions",
            journal.len(),
            follower.replaced_journals.len(),
            follower.resumptions
        ))
    }
}

fn write(connection: &mut Connection, number: u64) -> anyhow::Result<()> {
    connection.send([vec!["eval", APPEND, "0", &number.to_string()]])?;
    connection.read_text()?;
    let line = match number % 5 {
        0 => format!("sadd pool {number} a{number} b{number}"),
        1 => "spop pool 2".to_owned(),
        2 => format!("set brief {number} px 400"),
        3 => format!("rpush queue {number} {number}"),
        _ => "blpop queue 0.1".to_owned(),
    };
    connection.call(&line).map(drop)
}

/// Fails if the member's data changes meanwhile, as by expiry or a late write.
fn catch_up(follower: &mut Follower, address: SocketAddr) -> anyhow::Result<[Data; 2]> {
    let mut connection = net::redis(address)?;
    let before = read_data(&mut connection)?;
    let mut link = follower.connect(address)?;
    let end = connection.info("master_repl_offset")?.parse()?;
    while follower.offset() < end && follower.faults.is_empty() {
        follower.step(&mut link)?;
    }
    ensure!(read_data(&mut connection)? == before, "the data still changes");
    // Reads hide an expired key a moment before its deletion is logged.
    let awaits_deletion = follower.data.contains_key("brief") && !before.contains_key("brief");
    ensure!(!awaits_deletion || !follower.faults.is_empty(), "the follower still has an expired key");
    Ok([before, follower.data.clone()])
}

fn read_data(connection: &mut Connection) -> anyhow::Result<Data> {
    let mut data = BTreeMap::new();
    for (key, read) in READS {
        let reply = connection.call(read)?;
        if !matches!(reply.as_str(), "" | "nil") {
            data.insert(key.to_owned(), reply.split(' ').map(str::to_owned).collect());
        }
    }
    Ok(data)
}
