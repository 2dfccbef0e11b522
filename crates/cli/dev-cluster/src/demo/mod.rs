//! `althing dev --demo`: a small shop's traffic, so that every page of the dashboard has something to show.
//!
//! ```text
//!   keys          etcd, Redis and ZooKeeper clients ─────────────────────────────▶ the cluster
//!   coordination  workers that queue for locks; transactions and sagas ──────────▶ the cluster ──▶ backends
//!   services      shoppers ──▶ gateway ──▶ backends (in this process) ───────────▶ the cluster
//! ```
//!
//! Every name that it creates starts with `demo`. It uses only what any client could.

mod backends;
mod client;
mod coordination;
mod keys;
mod services;

use std::f64::consts::TAU;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::LocalBoxFuture;
use report::output;
use serving::Tasks;
use tokio::task::JoinSet;

use super::plan::Plan;
use client::DemoClient;

/// Failures in a row before an activity is reported. Fewer are normal while a node restarts.
const FAILURES_REPORTED: u32 = 20;
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The traffic rises and falls by this share, with this period.
const SWELL: f64 = 0.3;
const SWELL_PERIOD: Duration = Duration::from_secs(50);

/// How long the end may wait for the cluster to remove what points at this process.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// The running traffic. It must be on a `LocalSet`.
pub struct Demo {
    client: DemoClient,
    activities: JoinSet<()>,
    backends: Tasks,
    has_keyspaces: bool,
}

impl Demo {
    /// Starts every activity for which the cluster has a port.
    pub fn start(plan: &Plan) -> Demo {
        let client = DemoClient::new(plan.nodes.iter().map(|node| node.client_port).collect());
        let has_keyspaces = plan.has_keyspaces();
        let mut demo = Demo { client, activities: JoinSet::new(), backends: Tasks::default(), has_keyspaces };
        let port = |name: &str| plan.named_ports.iter().find(|port| port.name == name).map(|port| port.first);
        keys::start(&mut demo, port("redis"), port("zookeeper"));
        coordination::start_locks(&mut demo);
        if has_keyspaces {
            let started = coordination::start_orders(&mut demo)
                .and_then(|()| services::start(&mut demo, port("gateway")));
            if let Err(error) = started {
                output::warning(format_args!("the demo cannot start its backends: {error}"));
            }
        }
        demo
    }

    /// Ends the traffic, and removes the routes, instances, resources and the subscription, which would point at nothing. The keys stay.
    pub async fn stop(mut self) {
        self.activities.shutdown().await;
        if self.has_keyspaces {
            let removed =
                async { tokio::join!(services::remove(&self.client), coordination::remove(&self.client)) };
            tokio::time::timeout(CLEAN_UP_TIMEOUT, removed).await.ok();
        }
    }

    /// Runs `step` about `per_second` times a second. It is given the number of steps that have succeeded, so that step 0 can set up.
    fn repeat(
        &mut self,
        name: &'static str,
        per_second: f64,
        step: impl AsyncFnMut(&DemoClient, u64) -> Result<()> + 'static,
    ) {
        self.repeat_boxed(name, per_second, Box::new(step));
    }

    fn repeat_boxed(&mut self, name: &'static str, per_second: f64, mut step: Box<dyn Step>) {
        let client = self.client.clone();
        self.activities.spawn_local(async move {
            let (started, mut done, mut failures) = (Instant::now(), 0, 0);
            loop {
                let next = tokio::time::Instant::now() + pause(per_second, started.elapsed());
                if let Err(error) = step.run(&client, done).await {
                    failures += 1;
                    if failures == FAILURES_REPORTED {
                        output::warning(format_args!("the demo's {name} keep failing: {error:#}"));
                    }
                    tokio::time::sleep(PAUSE_AFTER_FAILURE).await;
                } else {
                    (done, failures) = (done + 1, 0);
                }
                tokio::time::sleep_until(next).await;
            }
        });
    }
}

/// An activity's closure as a trait object, so that its loop and its task are compiled once.
trait Step {
    fn run<'a>(&'a mut self, client: &'a DemoClient, done: u64) -> LocalBoxFuture<'a, Result<()>>;
}

impl<F: AsyncFnMut(&DemoClient, u64) -> Result<()>> Step for F {
    fn run<'a>(&'a mut self, client: &'a DemoClient, done: u64) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(self(client, done))
    }
}

fn pause(per_second: f64, elapsed: Duration) -> Duration {
    let swell = 1.0 + SWELL * (TAU * elapsed.div_duration_f64(SWELL_PERIOD)).sin();
    Duration::from_secs_f64(rand::random_range(0.5..1.5) / (per_second * swell))
}

/// Waits for a random number of milliseconds, as if for real work.
async fn work(milliseconds: std::ops::Range<u64>) {
    let duration = Duration::from_millis(rand::random_range(milliseconds));
    tokio::time::sleep(duration).await;
}

/// Something that the shop sells.
fn any_item() -> &'static str {
    const ITEMS: [&str; 8] = ["lamp", "desk", "chair", "shelf", "rug", "clock", "mirror", "stool"];
    ITEMS[rand::random_range(0..ITEMS.len())]
}
