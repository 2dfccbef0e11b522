//! Single attempts at what an operator asks of a cluster. Each can be repeated after a lost answer.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use cluster::{Client, http};
use etcd_proto::Channel;
use etcd_proto::etcdserverpb as pb;
use pb::ClusterClient;
use pb::MaintenanceClient;
use tonic::transport::Endpoint;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The addresses of the member that a request is about.
#[derive(Clone)]
pub(crate) struct Place {
    pub(crate) peer_url: String,
    pub(crate) address: SocketAddr,
}

pub(crate) fn connect(address: SocketAddr, token: Option<String>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("an address is an endpoint");
    let channel =
        Channel::from(endpoint.connect_timeout(REQUEST_TIMEOUT).timeout(REQUEST_TIMEOUT).connect_lazy());
    let Some(token) = token else { return channel };
    channel
        .with_header("authorization", format!("Bearer {token}").parse().expect("a token is printable ASCII"))
}

pub(crate) async fn run(client: Client, line: String) -> anyhow::Result<()> {
    client.run_async(line).await.map(drop)
}

/// Either command may fail: the first once it is cancelled, and the second if it comes too early or too late. The workloads judge the data.
pub(crate) async fn cancel_reshard(client: Client, shards: u64) -> anyhow::Result<()> {
    let reshard = format!("keyspace reshard {}", workloads::services::SHARDED);
    let cancel = async {
        tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
        run(client.clone(), format!("{reshard} --cancel")).await
    };
    drop(tokio::join!(run(client.clone(), format!("{reshard} --shards {shards}")), cancel));
    Ok(())
}

/// Saves every keyspace to a file that is removed again.
pub(crate) async fn back_up(client: Client) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    run(client, format!("snapshot save --plaintext {}", directory.path().join("backup").display())).await
}

/// The member that lives at `place`, if there is one.
async fn member(place: &Place, to: &Channel) -> anyhow::Result<Option<pb::Member>> {
    let request = pb::MemberListRequest { linearizable: true };
    let members = ClusterClient::new(to.clone()).member_list(request).await?.into_inner().members;
    Ok(members.into_iter().find(|member| member.peer_urls.contains(&place.peer_url)))
}

pub(crate) async fn remove(place: Place, to: Channel) -> anyhow::Result<()> {
    let Some(member) = member(&place, &to).await? else { return Ok(()) };
    ClusterClient::new(to).member_remove(pb::MemberRemoveRequest { id: member.id }).await?;
    Ok(())
}

pub(crate) async fn add(place: Place, to: Channel, is_learner: bool) -> anyhow::Result<()> {
    if member(&place, &to).await?.is_some() {
        return Ok(());
    }
    let request = pb::MemberAddRequest { peer_urls: vec![place.peer_url], is_learner };
    ClusterClient::new(to).member_add(request).await?;
    Ok(())
}

pub(crate) async fn promote(place: Place, to: Channel) -> anyhow::Result<()> {
    let member = member(&place, &to).await?.context("it is no member")?;
    if member.is_learner {
        ClusterClient::new(to).member_promote(pb::MemberPromoteRequest { id: member.id }).await?;
    }
    Ok(())
}

/// Whoever leads is asked, as soon as it is the one that is asked.
pub(crate) async fn lead(place: Place, to: Channel) -> anyhow::Result<()> {
    let target_id = member(&place, &to).await?.context("it is no member")?.id;
    let mut maintenance = MaintenanceClient::new(to);
    let status = maintenance.status(pb::StatusRequest {}).await?.into_inner();
    if status.leader == target_id {
        return Ok(());
    }
    if status.header.is_none_or(|header| header.member_id != status.leader) {
        bail!("this one does not lead");
    }
    maintenance.move_leader(pb::MoveLeaderRequest { target_id }).await?;
    Ok(())
}

/// It says so itself.
pub(crate) async fn votes(place: Place) -> anyhow::Result<()> {
    serves(place.clone()).await?;
    let metrics = get(place, "GET /metrics").await?.body;
    anyhow::ensure!(metrics.lines().any(|line| line == "etcd_server_is_learner 0"), "it has no vote");
    Ok(())
}

/// It votes, and none of its replicas has given up on damaged files.
pub(crate) async fn has_recovered(place: Place, client: Client) -> anyhow::Result<()> {
    votes(place.clone()).await?;
    let findings = tokio::task::spawn_blocking(move || client.output("doctor --json")).await??;
    anyhow::ensure!(!findings.contains("remove this one and add it again"), "doctor says to replace it");
    // A log that has lost its last batches may have lost a vote with them. Its member serves, but must be replaced.
    anyhow::ensure!(!findings.contains("cannot vote: its disk lost data"), "it is not repaired");
    // Doctor learns nothing from a member that has stopped meanwhile.
    votes(place).await
}

/// It says that it is ready.
pub(crate) async fn serves(place: Place) -> anyhow::Result<()> {
    let health = get(place, "GET /readyz").await?;
    anyhow::ensure!(health.status == 200, "it does not serve: {}", health.body);
    Ok(())
}

async fn get(place: Place, target: &'static str) -> anyhow::Result<http::Response> {
    tokio::task::spawn_blocking(move || http::request(http::connect(place.address)?, target, "", "")).await?
}
