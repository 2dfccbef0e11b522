//! What a member answers from its own state, before a kill and from the first moment after its restart.
//!
//! One client per member asks without pause and never moves to another member. No answer may be older than an earlier one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use checker::{MonotonicReads, Point};
use etcd_proto::etcdserverpb as pb;
use pb::ClusterClient;
use pb::KvClient;
use pb::MaintenanceClient;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};
use types::NodeId;

/// Between two rounds of requests; short beside the time that a restarted member needs to find a leader.
const PAUSE: Duration = Duration::from_millis(5);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The clients at work.
pub struct Observers {
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<anyhow::Result<u64>>>,
}

/// What one member has answered so far. Status may trail a read by a moment, so each is compared with its own kind.
#[derive(Default)]
struct Seen {
    reads: MonotonicReads,
    statuses: MonotonicReads,
    members_with_urls: usize,
    answers: u64,
}

impl Observers {
    /// Starts one client for each endpoint.
    pub fn start(runtime: &Runtime, endpoints: &[String]) -> Observers {
        let stop = Arc::new(AtomicBool::new(false));
        let spawn = |(endpoint, number): (&String, u64)| {
            runtime.spawn(observe(NodeId(number), endpoint.clone(), stop.clone()))
        };
        Observers { tasks: endpoints.iter().zip(1..).map(spawn).collect(), stop }
    }

    /// Stops them, and returns how many answers they judged.
    ///
    /// # Errors
    /// A member went back in time, or never answered.
    pub async fn finish(self) -> anyhow::Result<u64> {
        self.stop.store(true, Ordering::Release);
        let mut answers = 0;
        for task in self.tasks {
            answers += task.await??;
        }
        Ok(answers)
    }
}

async fn observe(member: NodeId, endpoint: String, stop: Arc<AtomicBool>) -> anyhow::Result<u64> {
    let channel = Endpoint::from_shared(endpoint)?.timeout(REQUEST_TIMEOUT).connect_lazy();
    let mut seen = Seen::default();
    while !stop.load(Ordering::Acquire) {
        seen.ask(member, &channel).await?;
        tokio::time::sleep(PAUSE).await;
    }
    ensure!(seen.answers > 0, "member {} never answered", member.0);
    Ok(seen.answers)
}

impl Seen {
    /// A member that is down or catching up may refuse; only answers are judged.
    async fn ask(&mut self, member: NodeId, channel: &Channel) -> anyhow::Result<()> {
        let range =
            pb::RangeRequest { key: b"any".to_vec().into(), serializable: true, ..Default::default() };
        if let Ok(answer) = KvClient::new(channel.clone()).range(range).await {
            self.answers += 1;
            judge(&mut self.reads, member, answer.into_inner().header).context("a serializable read")?;
        }
        if let Ok(answer) = MaintenanceClient::new(channel.clone()).status(pb::StatusRequest {}).await {
            self.answers += 1;
            judge(&mut self.statuses, member, answer.into_inner().header).context("Status")?;
        }
        let list = pb::MemberListRequest { linearizable: false };
        if let Ok(answer) = ClusterClient::new(channel.clone()).member_list(list).await {
            self.answers += 1;
            let now = answer.into_inner().members.iter().filter(|it| !it.client_urls.is_empty()).count();
            let before = std::mem::replace(&mut self.members_with_urls, now);
            ensure!(now >= before, "member {} lists client URLs of {now} members, after {before}", member.0);
        }
        Ok(())
    }
}

fn judge(
    seen: &mut MonotonicReads,
    member: NodeId,
    header: Option<pb::ResponseHeader>,
) -> anyhow::Result<()> {
    let revision = header.context("the answer has no header")?.revision;
    match seen.report(member, Point::Revision(revision)).violation() {
        Some(violation) => bail!("{violation}"),
        None => Ok(()),
    }
}
