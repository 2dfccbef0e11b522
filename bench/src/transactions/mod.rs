//! `cargo xtask bench transactions`: two-branch transfers through the coordinator, beside the same SQL driven by hand.

mod clients;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Identity;
use cluster::tools::{Althing, AlthingArgs};
use e2e::transactions::databases::{self, Database, Engine};
use e2e::transactions::members::Members;
use tls::testing::Authority;
use tokio::runtime::Runtime;

use self::clients::{Client, Connections};
use crate::machine;
use crate::turns::{by_turns, median};
use crate::usage::{cpu_time, cpu_time_with_children};

const ACCOUNTS: u64 = 10_000;
const ROUNDS: u32 = 3;
pub const BY_HAND: &str = "by hand";
pub const ENLISTED: &str = "enlisted";
pub const PROXIED: &str = "proxied";

/// Each way, and the least share of the hand-driven throughput that it must reach.
const FLOORS: [(&str, f64); 3] = [(BY_HAND, 1.0), (ENLISTED, 0.45), (PROXIED, 0.45)];
/// The most CPU time that the databases may spend on an enlisted transfer, as a multiple of one that is driven by hand.
const DATABASE_CPU_MAX: f64 = 1.8;
/// The coordinator has swept a round's markers after this long, which counts as the round's work.
const SWEEP_WAIT: Duration = Duration::from_secs(3);
/// The storage engine's caches, which are bounded, have filled after this many transactions.
const CACHES_FULL_AFTER: u64 = 35_000;
/// The most that the median heap may grow between the first and the second half of the samples taken from then on.
const GROWTH_MAX: f64 = 1.05;

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    setup: Setup,
    /// Transactions in each timed round
    #[arg(long, value_name = "N", default_value_t = 4000)]
    round: u64,
    /// Leave out the long run that judges memory
    #[arg(long)]
    skip_memory: bool,
    #[command(flatten)]
    althing: AlthingArgs,
}

#[derive(Debug, clap::Args)]
pub struct Setup {
    /// Concurrent clients; those of the coordinator are spread over all members
    #[arg(long, default_value_t = 16)]
    pub clients: usize,
    /// The members' election time-out in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 1000)]
    pub election_timeout: u64,
    /// Send every request to the leader, as the packages for Go and Python do
    #[arg(long)]
    pub follow_leader: bool,
    /// Use MySQL 8 in the place of MariaDB
    #[arg(long)]
    pub mysql: bool,
}

/// A cluster, and both databases with their accounts.
pub struct Bench {
    runtime: Runtime,
    pub members: Members,
    postgres: Database,
    mariadb: Database,
    clients: usize,
    follows_leader: bool,
    /// How many transfers have been started, which numbers them.
    started: Arc<AtomicU64>,
}

/// What one round of transfers achieved and cost.
struct Round {
    rate: f64,
    /// Of all members, for each transfer.
    cpu_ms: f64,
    /// Of both databases, for each transfer.
    database_cpu_ms: f64,
    /// For each transfer.
    log_writes: f64,
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.0}", self.rate)
    }
}

/// Measures, and prints the report.
///
/// # Errors
/// A transfer fails, money is lost, or a figure is beyond its limit.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    let althing = flags.althing.find()?;
    println!("{}\n{}\n", Identity::of(&althing.binary)?, machine::measure()?);
    let bench = Bench::start(&althing, &flags.setup)?;
    bench.warm_up(flags.round / 4)?;
    std::thread::sleep(SWEEP_WAIT);
    let ways = FLOORS.map(|(how, _)| how);
    let rounds = by_turns(&ways, ROUNDS, |how| bench.measure(how, flags.round))?;
    let medians = |figure: fn(&Round) -> f64| {
        rounds.iter().map(|rounds| median(rounds.iter().map(figure))).collect::<Vec<_>>()
    };
    let (rates, cpu_ms, log_writes) =
        (medians(|it| it.rate), medians(|it| it.cpu_ms), medians(|it| it.log_writes));
    let database_cpu_ms = medians(|it| it.database_cpu_ms);
    println!(
        "| {} clients | transactions/s | ratio | members' CPU for each, ms | log writes for each | databases' CPU for each, ms | ratio |",
        flags.setup.clients
    );
    println!("|---|---|---|---|---|---|---|");
    for (index, how) in ways.iter().enumerate() {
        let (rate, cpu_ms, log_writes) = (rates[index], cpu_ms[index], log_writes[index]);
        let databases = database_cpu_ms[index];
        println!(
            "| {how} | {rate:.0} | {:.2} | {cpu_ms:.2} | {log_writes:.2} | {databases:.2} | {:.2} |",
            rate / rates[0],
            databases / database_cpu_ms[0]
        );
    }
    if !flags.skip_memory {
        judge_memory(&bench, flags.round / 4 + flags.round * u64::from(ROUNDS))?;
    }
    bench.check_sums()?;
    let ratio = database_cpu_ms[1] / database_cpu_ms[0];
    ensure!(
        ratio <= DATABASE_CPU_MAX,
        "{ENLISTED}: the databases take {ratio:.2} times the CPU time, above {DATABASE_CPU_MAX}"
    );
    for ((how, floor), rate) in FLOORS.into_iter().zip(&rates) {
        ensure!(rate / rates[0] >= floor, "{how}: the ratio {:.2} is below {floor}", rate / rates[0]);
    }
    Ok(())
}

/// `so_far` transactions have been enlisted, and as many proxied.
fn judge_memory(bench: &Bench, so_far: u64) -> anyhow::Result<()> {
    println!("\n| transactions | heap of the largest member, MiB |\n|---|---|");
    let mut heaps = Vec::new();
    for multiple in 2..=10 {
        if multiple > 2 {
            bench.transfer(PROXIED, so_far)?;
        }
        let (transactions, heap) = (so_far * multiple, bench.largest_heap_mib()?);
        println!("| {transactions} | {heap:.0} |");
        if transactions >= CACHES_FULL_AFTER {
            heaps.push(heap);
        }
    }
    ensure!(heaps.len() >= 2, "too few transactions to fill the caches and judge memory: raise --round");
    let (early, late) = heaps.split_at(heaps.len() / 2);
    let [early, late] = [early, late].map(|half| median(half.iter().copied()));
    ensure!(late <= early * GROWTH_MAX, "with full caches, the heap grew from {early:.0} to {late:.0} MiB");
    Ok(())
}

impl Bench {
    pub fn start(althing: &Althing, setup: &Setup) -> anyhow::Result<Bench> {
        let runtime = Runtime::new()?;
        let (postgres, mariadb) = runtime.block_on(databases::start_both(
            &Authority::new(),
            if setup.mysql { Engine::Mysql } else { Engine::Mariadb },
        ))?;
        let members = Members::start(
            althing,
            althing.nodes(),
            &[format!("--election-timeout={}", setup.election_timeout)],
        )?;
        let rows: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id}, 0)")).collect();
        for (name, database) in [("pg", &postgres), ("maria", &mariadb)] {
            runtime
                .block_on(database.create_table("accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL)"))?;
            runtime.block_on(database.query(&format!("INSERT INTO accounts VALUES {}", rows.join(","))))?;
            members.succeed(&["resource", "add", name, &database.plain_url(database.port)])?;
        }
        Ok(Bench {
            runtime,
            members,
            postgres,
            mariadb,
            clients: setup.clients,
            follows_leader: setup.follow_leader,
            started: Arc::default(),
        })
    }

    /// Makes `count` transfers in each way.
    pub fn warm_up(&self, count: u64) -> anyhow::Result<()> {
        FLOORS.into_iter().try_for_each(|(how, _)| self.transfer(how, count).map(drop))
    }

    fn measure(&self, how: &str, count: u64) -> anyhow::Result<Round> {
        let pids: Vec<u32> =
            (0..self.members.apis.len()).filter_map(|index| self.members.cluster.pid(index)).collect();
        let committed = || {
            let series = self.members.apis[0].metric("althing_group_committed_index{keyspace=\"system\"");
            self.runtime.block_on(series)?.pop().context("the keyspace system has no metrics")
        };
        let (cpu_before, committed_before) = (cpu_time(&pids)?, committed()?);
        let database_cpu_before = self.database_cpu_time()?;
        let rate = self.transfer(how, count)?;
        let cpu_ms = cpu_time(&pids)?.saturating_sub(cpu_before).as_secs_f64() * 1e3 / count as f64;
        let log_writes = (committed()? - committed_before) / count as f64;
        std::thread::sleep(SWEEP_WAIT);
        let database_cpu = self.database_cpu_time()?.saturating_sub(database_cpu_before);
        Ok(Round {
            rate,
            cpu_ms,
            database_cpu_ms: database_cpu.as_secs_f64() * 1e3 / count as f64,
            log_writes,
        })
    }

    fn database_cpu_time(&self) -> anyhow::Result<Duration> {
        let time_of =
            |database: &Database| cpu_time_with_children(database.pid().context("a database has ended")?);
        Ok(time_of(&self.postgres)? + time_of(&self.mariadb)?)
    }

    /// Makes `count` transfers, and returns how many that was a second.
    pub fn transfer(&self, how: &str, count: u64) -> anyhow::Result<f64> {
        self.runtime.block_on(async {
            let mut clients = Vec::new();
            let apis = match self.follows_leader {
                true => std::slice::from_ref(&self.members.apis[self.members.leader().await?]),
                false => &self.members.apis[..],
            };
            for api in apis.iter().cycle().take(self.clients) {
                clients.push(match how {
                    BY_HAND => Client::ByHand(Connections::open(&self.postgres, &self.mariadb).await?),
                    ENLISTED => Client::Enlisted(
                        Connections::open(&self.postgres, &self.mariadb).await?,
                        api.clone(),
                        Box::default(),
                    ),
                    _ => Client::Proxied(api.clone()),
                });
            }
            let (end, began) = (self.started.load(Ordering::Relaxed) + count, Instant::now());
            let tasks: Vec<_> = clients
                .into_iter()
                .map(|client| tokio::spawn(work(client, self.started.clone(), end)))
                .collect();
            for task in tasks {
                task.await??;
            }
            Ok(count as f64 / began.elapsed().max(Duration::from_micros(1)).as_secs_f64())
        })
    }

    /// Resident memory without mapped files.
    fn largest_heap_mib(&self) -> anyhow::Result<f64> {
        let mut largest: f64 = 0.0;
        for pid in (0..self.members.apis.len()).filter_map(|index| self.members.cluster.pid(index)) {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
            let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("no RssAnon")?;
            largest = largest.max(line.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0);
        }
        Ok(largest)
    }

    pub fn check_sums(&self) -> anyhow::Result<()> {
        let sum =
            |database: &Database| self.runtime.block_on(database.number("SELECT sum(balance) FROM accounts"));
        let (sums, moved) =
            ((sum(&self.postgres)?, sum(&self.mariadb)?), self.started.load(Ordering::Relaxed) as i64);
        ensure!(sums == (-moved, moved), "{moved} transfers left the sums {sums:?}");
        Ok(())
    }
}

async fn work(mut client: Client, started: Arc<AtomicU64>, end: u64) -> anyhow::Result<()> {
    let take = |next: u64| (next < end).then_some(next + 1);
    while let Ok(id) = started.try_update(Ordering::Relaxed, Ordering::Relaxed, take) {
        client.transfer(id, (id % ACCOUNTS) as i32).await?;
    }
    Ok(())
}
