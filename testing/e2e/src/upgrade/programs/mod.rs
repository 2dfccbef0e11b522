//! Programs on the Rust, Python and Go libraries of the release, with PostgreSQL and MariaDB. They run from the first step to the last.
//!
//! Each library has two programs. One places order after order, under a lock that it shares with the other libraries. The other
//! keeps one order open while a member restarts.

mod driver;
mod orders;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use cluster::wait::{eventually, until};
use cluster::{Client, Cluster};
use tls::testing::Authority;
use tokio::runtime::Runtime;
use types::sync::lock;
use workloads::{net, server};

pub use self::driver::{Library, build};

use self::driver::Driver;
use self::orders::{Kind, ORDERS, Order, Outcome};
use crate::transactions::databases::{self, Database, Engine};

/// Not the prefix of the orders' keys, which would then count as the lock's queue.
const SHARED_LOCK: &str = "checkout";
const ORDER_PAUSE: Duration = Duration::from_secs(1);
/// How long a library looks for a member that serves.
const RETRY_SECONDS: u64 = 60;

pub struct Programs {
    shops: Vec<Shop>,
    /// The bodies of the topic's messages, without repetitions.
    messages: Arc<Mutex<Vec<String>>>,
    postgres: Database,
    mariadb: Database,
    runtime: Runtime,
}

/// The two programs of one library.
struct Shop {
    library: String,
    progress: Arc<Progress>,
    steady: Option<JoinHandle<anyhow::Result<Vec<Order>>>>,
    pausing: Driver,
    paused_orders: Vec<Order>,
}

#[derive(Default)]
struct Progress {
    commits: AtomicUsize,
    is_stopped: AtomicBool,
}

impl Programs {
    /// The programs reach the cluster at `endpoints`.
    pub fn start(
        libraries: &[Library],
        cluster: &Cluster,
        endpoints: &[SocketAddr],
    ) -> anyhow::Result<Programs> {
        let runtime = Runtime::new()?;
        let (postgres, mariadb) =
            runtime.block_on(databases::start_both(&Authority::new(), Engine::Mariadb))?;
        for (name, database) in [("pg", &postgres), ("maria", &mariadb)] {
            // It has no key, so that an order which ran twice shows.
            runtime.block_on(database.create_table(&format!("{ORDERS} (name VARCHAR(64))")))?;
            let add = format!("resource add {name} {} --replace", database.url(database.port));
            eventually(|| cluster.admin().run(&add))?;
        }
        let messages = subscribe(endpoints[0])?;
        let urls: Vec<_> = endpoints.iter().map(|address| format!("http://{address}")).collect();
        let environment = [
            ("ALTHING_ENDPOINTS", urls.join(",")),
            ("RETRY_SECONDS", RETRY_SECONDS.to_string()),
            ("URL_PG", postgres.url(postgres.port)),
            ("URL_MARIA", mariadb.url(mariadb.port)),
        ];
        let shops = libraries.iter().map(|it| Shop::start(it, &environment)).collect::<Result<_, _>>()?;
        Ok(Programs { shops, messages, postgres, mariadb, runtime })
    }

    /// Waits until every library has committed another order.
    pub fn await_progress(&mut self) -> anyhow::Result<()> {
        let before: Vec<_> = self.shops.iter().map(Shop::commits).collect();
        for (shop, before) in self.shops.iter_mut().zip(before) {
            until(&format!("{} commits an order", shop.library), || {
                if shop.steady.as_ref().is_none_or(JoinHandle::is_finished) {
                    shop.stop()?;
                    bail!("{} has ended by itself", shop.library);
                }
                Ok(shop.commits() > before)
            })?;
        }
        Ok(())
    }

    /// Runs `step` while every library has an order open, and then lets them commit.
    pub fn with_open_orders(&mut self, step: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.shops.iter_mut().try_for_each(Shop::open_order)?;
        step()?;
        self.shops.iter_mut().try_for_each(|shop| shop.pausing.resume())?;
        self.shops.iter_mut().try_for_each(Shop::finish_order)
    }

    /// Stops the programs, and compares what they were told with the databases, the messages, and the keys of `admin`'s cluster.
    pub fn finish(&mut self, admin: &Client) -> anyhow::Result<()> {
        let mut steady = Vec::new();
        for shop in &mut self.shops {
            let orders = shop.stop()?;
            shop.check(&orders).with_context(|| format!("the library for {}", shop.library))?;
            steady.extend(orders);
        }
        steady.sort_by_key(|order| order.fence);
        ensure!(steady.is_sorted_by(|a, b| a.fence < b.fence), "two orders had the same fence");
        let all: Vec<_> = steady.iter().chain(self.shops.iter().flat_map(|it| &it.paused_orders)).collect();
        // Branches and messages follow their transaction's decision after a while.
        eventually(|| orders::check(&all, &self.stores(admin)?))
    }

    /// The orders in each store, once nothing is prepared.
    fn stores(&self, admin: &Client) -> anyhow::Result<[(&'static str, Vec<String>); 4]> {
        let rows = |database: &Database| {
            self.runtime.block_on(database.has_prepared(0))?;
            self.runtime.block_on(database.query(&format!("SELECT name FROM {ORDERS}")))
        };
        let keys = admin.run(&format!("get --prefix {ORDERS}/ --print-value-only"))?;
        Ok([
            ("PostgreSQL", rows(&self.postgres)?),
            ("MariaDB", rows(&self.mariadb)?),
            ("the keys", keys.split_whitespace().map(str::to_owned).collect()),
            ("the messages", lock(&self.messages).clone()),
        ])
    }
}

impl Shop {
    fn start(library: &Library, environment: &[(&str, String)]) -> anyhow::Result<Shop> {
        let progress = Arc::new(Progress::default());
        let driver = Driver::start(library, environment)?;
        let name = library.name.clone();
        let shared = progress.clone();
        Ok(Shop {
            library: library.name.clone(),
            progress,
            pausing: Driver::start(library, environment)?,
            steady: Some(std::thread::spawn(move || place_orders(driver, &name, &shared))),
            paused_orders: Vec::new(),
        })
    }

    fn commits(&self) -> usize {
        self.progress.commits.load(Ordering::Relaxed)
    }

    fn next_paused_name(&self) -> String {
        format!("{}-paused-{}", self.library, self.paused_orders.len())
    }

    /// An election can abort an order before its pause. Another one is placed then.
    fn open_order(&mut self) -> anyhow::Result<()> {
        until(&format!("{} opens an order", self.library), || {
            let name = self.next_paused_name();
            orders::place(&mut self.pausing, &self.library, &name, Kind::Paused)?;
            let is_open = self.pausing.expect("paused")?.is_some();
            if !is_open {
                self.finish_order()?;
            }
            Ok(is_open)
        })
    }

    fn finish_order(&mut self) -> anyhow::Result<()> {
        let name = self.next_paused_name();
        self.paused_orders.push(orders::finish(&mut self.pausing, name, Kind::Paused)?);
        Ok(())
    }

    /// Returns the orders of the steady program.
    fn stop(&mut self) -> anyhow::Result<Vec<Order>> {
        self.progress.is_stopped.store(true, Ordering::Relaxed);
        let thread = self.steady.take().context("it has failed before")?;
        let orders = thread.join().unwrap_or_else(|_| Err(anyhow!("its thread panicked")));
        orders.with_context(|| format!("the library for {}", self.library))
    }

    /// Also repeats an id that the released members have committed. The stores then show whether it has run again.
    fn check(&mut self, steady: &[Order]) -> anyhow::Result<()> {
        for orders in [steady, &self.paused_orders] {
            ensure!(orders.is_sorted_by(|a, b| a.fence < b.fence), "a fence has not risen");
            ensure!(orders.iter().any(|it| it.outcome == Outcome::Committed), "{}", summary(orders));
        }
        let has_used_id = |it: &&Order| it.kind == Kind::Retried && it.outcome == Outcome::Committed;
        let first = steady.iter().find(has_used_id).context("no order with an id has committed")?;
        orders::place(&mut self.pausing, &self.library, &first.name, Kind::Retried)?;
        let repeated = orders::finish(&mut self.pausing, first.name.clone(), Kind::Retried)?;
        ensure!(repeated.outcome == Outcome::Committed, "a repeated id gets:\n{}", self.pausing.output());
        println!("{}: {}; left open: {}", self.library, summary(steady), summary(&self.paused_orders));
        Ok(())
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        // Waiting for the thread ends its driver. An error is of no interest here, since the run has already failed.
        drop(self.stop());
    }
}

fn place_orders(mut driver: Driver, library: &str, progress: &Progress) -> anyhow::Result<Vec<Order>> {
    let mut placed = Vec::new();
    while !progress.is_stopped.load(Ordering::Relaxed) {
        let name = format!("{library}-{}", placed.len());
        let kind = if placed.len() % 2 == 0 { Kind::Retried } else { Kind::Plain };
        orders::place(&mut driver, SHARED_LOCK, &name, kind)?;
        let order = orders::finish(&mut driver, name, kind)?;
        progress.commits.fetch_add(usize::from(order.outcome == Outcome::Committed), Ordering::Relaxed);
        placed.push(order);
        std::thread::sleep(ORDER_PAUSE);
    }
    Ok(placed)
}

fn subscribe(member: SocketAddr) -> anyhow::Result<Arc<Mutex<Vec<String>>>> {
    let messages = Arc::new(Mutex::new(Vec::<String>::new()));
    let shared = messages.clone();
    let subscriber = server::serve_with_bodies(member, move |_, body| {
        let mut messages = lock(&shared);
        if !messages.iter().any(|it| it == body) {
            messages.push(body.to_owned());
        }
        200
    })?;
    let target = format!("GET /api/dtmsvr/subscribe?topic={ORDERS}&url=http://{subscriber}/");
    eventually(|| {
        let response = net::request(member, &target, "")?;
        // A repeated request is refused if the first one has taken effect.
        ensure!(response.status < 500, "{target}: {} {}", response.status, response.body);
        Ok(())
    })?;
    Ok(messages)
}

fn summary(orders: &[Order]) -> String {
    let [committed, aborted, unknown] = [Outcome::Committed, Outcome::Aborted, Outcome::Unknown]
        .map(|outcome| orders.iter().filter(|order| order.outcome == outcome).count());
    format!("{committed} orders committed, {aborted} aborted, {unknown} unknown")
}
