//! How often one contended lock changes hands, beside etcd's, when the members are in different zones.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::http::Connection;
use cluster::{Cluster, free_ports, tools};
use serde_json::{Value, json};

use super::{Kind, Run, arrivals, delayed_links};
use crate::open_loop::Sender;

const ROUND_TRIP: Duration = Duration::from_millis(2);
const CONTENDERS: usize = 9;
const LOCK: &str = "contended";

struct Side {
    cluster: Cluster,
    /// Returns a client that takes the lock and releases it at once.
    connect: fn(port: u16) -> anyhow::Result<Sender>,
}

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let theirs = Side {
        cluster: delayed_links::start(Cluster::plan_etcd(&tools::etcd()?, &free_ports(3)?)?, ROUND_TRIP)?,
        connect: |port| arrivals::named_lock(port, LOCK.into()),
    };
    let ours = run.start(|build| {
        let cluster = delayed_links::start(Cluster::plan(build, 3)?, ROUND_TRIP)?;
        Ok(Side { cluster: arrivals::without_balancing(cluster)?, connect })
    })?;
    let duration = Duration::from_secs(run.extent.seconds.into());
    let label = |workload| (Kind::Throughput, "etcd", workload);
    run.compare(label("contended lock, links of 2 ms, leader"), &theirs, &ours, |side| {
        side.contend(&[crate::etcd::leader(&side.cluster)?], duration)
    });
    run.compare(label("contended lock, links of 2 ms, all 3 members"), &theirs, &ours, |side| {
        side.contend(&side.cluster.all(), duration)
    });
    Ok(())
}

impl Side {
    /// Returns the grants a second.
    fn contend(&self, members: &[usize], duration: Duration) -> anyhow::Result<f64> {
        let ports =
            members.iter().cycle().take(CONTENDERS).map(|member| self.cluster.port("default", *member));
        let contenders = ports.map(self.connect).collect::<anyhow::Result<Vec<_>>>()?;
        let began = Instant::now();
        let work = move |mut lock_and_release: Sender| {
            let mut grants = 0_u32;
            while began.elapsed() < duration {
                lock_and_release()?;
                grants += 1;
            }
            anyhow::Ok(grants)
        };
        let threads = Vec::from_iter(contenders.into_iter().map(|it| std::thread::spawn(move || work(it))));
        let mut grants = 0;
        for thread in threads {
            grants += thread.join().ok().context("a contender panicked")??;
        }
        Ok(f64::from(grants) / began.elapsed().as_secs_f64())
    }
}

fn connect(port: u16) -> anyhow::Result<Sender> {
    let mut connection = Connection::open(port)?;
    let mut post = move |step: &str, body: Value| {
        let response = connection.send(&format!("POST /althing/v1/locks/{step}"), "", &body.to_string())?;
        ensure!(response.status == 200, "{step}: {} {}", response.status, response.body);
        Ok(serde_json::from_str::<Value>(&response.body)?)
    };
    Ok(Box::new(move || {
        let grant = post("acquire", json!({ "name": LOCK }))?;
        post("release", json!({ "name": LOCK, "lease": grant["lease"], "fence": grant["fence"] })).map(drop)
    }))
}
