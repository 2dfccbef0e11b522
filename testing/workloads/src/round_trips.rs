//! Counts the round trips between members that a job waits for in sequence. Nothing else may take time, so it needs simulated clocks.

use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::wait::eventually;
use serde_json::{Value, json};

use crate::{kv, net, server};

/// What a round trip between members must take. It is long beside the timers that batch writes.
pub const ROUND_TRIP: Duration = Duration::from_millis(20);

/// The shortest run counts, since the first may open connections.
const RUNS: usize = 2;
/// The part of a round trip that timers may add.
const SLACK: f64 = 0.3;
/// Until the last job's end has been recorded.
const SETTLING_TIME: Duration = Duration::from_millis(160);

type Job = fn(&mut Run<'_>) -> anyhow::Result<()>;

#[rustfmt::skip]
const JOBS: [(&str, Job); 13] = [
    ("etcd's put", |run| run.send("POST /v3/kv/put", &json!({ "key": kv::encode(&run.name) }))),
    ("Acquire a lock", |run| lock(run.member, "acquire", &run.name, "holder")),
    ("Acquire and release", |run| ["acquire", "release"].iter().try_for_each(|step| lock(run.member, step, &run.name, "holder"))),
    ("Hand a lock over to a waiter", hand_over),
    ("Transaction in one keyspace", |run| run.transact(&[run.put("default", 0)])),
    ("Transaction in two keyspaces", |run| run.transact(&[run.put("default", 0), run.put("journal", 0)])),
    ("The same with five reads and five writes", read_and_write),
    ("Transaction of two HTTP services", |run| run.transact(&["pay", "ship"].map(|name| json!({ "resource": name, "payload": {} })))),
    ("A put with a message, until the subscriber has it", publish),
    ("Saga of three steps", saga),
    ("Consul's put", |run| run.send("PUT /v1/kv/trips", &json!(run.name))),
    ("Register an instance", |run| run.send("PUT /v1/agent/service/register", &json!({ "Name": "trips", "ID": run.name, "Port": 1 }))),
    ("Create a session", |run| run.send("PUT /v1/session/create", &json!({ "TTL": "600s" }))),
];

/// The participant, the subscriber and the sagas' service.
pub struct Jobs {
    service: SocketAddr,
    messages: Receiver<()>,
}

/// One run of a job.
struct Run<'a> {
    jobs: &'a Jobs,
    member: SocketAddr,
    name: String,
    began: Instant,
    /// Set by a job that ends before its last answer.
    ended: Option<Instant>,
}

impl Jobs {
    /// Pauses the cluster's automation, and lets its first member lead all that the jobs use.
    ///
    /// # Errors
    /// A command keeps failing.
    pub fn prepare(cluster: &Cluster) -> anyhow::Result<Jobs> {
        let (sender, messages) = mpsc::channel();
        let service = server::serve(cluster.addresses("default")[0], move |path| {
            if path.starts_with("/subscriber") && sender.send(()).is_err() { 503 } else { 200 }
        })?;
        let admin = cluster.althing(0);
        for line in [
            "keyspace create journal".to_owned(),
            format!("resource add pay http://{service}/pay"),
            format!("resource add ship http://{service}/ship"),
            format!("subscription add trips mailer http://{service}/subscriber"),
        ] {
            admin.insist(&line, "exists")?;
        }
        eventually(|| admin.run("automation pause"))?;
        for keyspace in ["default", "system", "journal"] {
            eventually(|| admin.run(&format!("move-leader {} --keyspace {keyspace}", cluster.name(0))))?;
        }
        Ok(Jobs { service, messages })
    }

    /// Returns a table in Markdown, with the counts of a client at each of these members.
    ///
    /// # Errors
    /// A job fails.
    pub fn count(&self, leader: SocketAddr, follower: SocketAddr) -> anyhow::Result<String> {
        let mut table = "| Job | At the leader | At a follower |\n|---|---|---|".to_owned();
        for (index, (what, job)) in JOBS.into_iter().enumerate() {
            table += &format!("\n| {what} |");
            for member in [leader, follower] {
                let time = self.time(job, member, &format!("trips-{index}-{}", member.ip())).context(what)?;
                table += &format!(" {} |", (time.div_duration_f64(ROUND_TRIP) - SLACK).ceil());
            }
        }
        Ok(table)
    }

    fn time(&self, job: Job, member: SocketAddr, name: &str) -> anyhow::Result<Duration> {
        (0..RUNS).try_fold(Duration::MAX, |shortest, number| {
            sleep(SETTLING_TIME);
            let mut run = Run {
                jobs: self,
                member,
                name: format!("{name}-{number}"),
                began: Instant::now(),
                ended: None,
            };
            job(&mut run)?;
            Ok(shortest.min(run.ended.unwrap_or_else(Instant::now) - run.began))
        })
    }
}

impl Run<'_> {
    fn send(&self, target: &str, body: &Value) -> anyhow::Result<()> {
        net::json(self.member, target, body).map(drop)
    }

    fn transact(&self, operations: &[Value]) -> anyhow::Result<()> {
        self.send("POST /althing/v1/transactions", &json!({ "id": self.name, "operations": operations }))
    }

    fn put(&self, keyspace: &str, number: usize) -> Value {
        json!({ "keyspace": keyspace, "put": format!("{}/{number}", self.name), "value": "1" })
    }
}

fn lock(member: SocketAddr, step: &str, name: &str, client: &str) -> anyhow::Result<()> {
    let request = json!({ "name": name, "request_id": client });
    net::json(member, &format!("POST /althing/v1/locks/{step}"), &request).map(drop)
}

/// From the holder's request to the waiter's grant.
fn hand_over(run: &mut Run<'_>) -> anyhow::Result<()> {
    let (member, name) = (run.member, run.name.clone());
    lock(member, "acquire", &name, "holder")?;
    let waiter =
        std::thread::spawn(move || lock(member, "acquire", &name, "waiter").map(|()| Instant::now()));
    sleep(12 * ROUND_TRIP);
    ensure!(!waiter.is_finished(), "the waiter does not wait");
    run.began = Instant::now();
    lock(member, "release", &run.name, "holder")?;
    run.ended = Some(waiter.join().ok().context("the waiter panicked")??);
    Ok(())
}

fn read_and_write(run: &mut Run<'_>) -> anyhow::Result<()> {
    let reads =
        (0..5).map(|number| json!({ "keyspace": "default", "get": format!("{}/{number}", run.name) }));
    run.transact(&Vec::from_iter(reads.chain((0..5).map(|number| run.put("journal", number)))))
}

fn publish(run: &mut Run<'_>) -> anyhow::Result<()> {
    run.transact(&[run.put("default", 0), json!({ "publish": "trips", "message": "1" })])?;
    run.jobs.messages.recv_timeout(Duration::from_secs(10)).context("the message does not arrive")
}

fn saga(run: &mut Run<'_>) -> anyhow::Result<()> {
    let url = format!("http://{}/step", run.jobs.service);
    let steps = vec![json!({ "action": url, "compensate": url }); 3];
    let saga = json!({ "gid": run.name, "trans_type": "saga", "wait_result": true, "steps": steps, "payloads": vec!["{}"; 3] });
    run.send("POST /api/dtmsvr/submit", &saga)
}
