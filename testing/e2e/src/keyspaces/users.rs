//! One table of users holds on every port.

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::wait::PATIENCE;
use etcd_proto::Streaming;
use etcd_proto::etcdserverpb as pb;
use pb::AuthClient;
use pb::KvClient;
use pb::WatchClient;
use tokio_stream::StreamExt;

const ROOT: &str = "--user root:secret";
const ALICE: &str = "--user alice:secret";

/// Turns authentication on, through a keyspace's port.
pub fn check(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.etcdctl("events", 0)?;
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add alice:secret",
        "role add app",
        "role grant-permission app readwrite /app/ --prefix",
        "user grant-role alice app",
        "auth enable",
    ] {
        admin.run(line)?;
    }
    // The grant has gone to the port of `events`, and means only that keyspace.
    let default = cluster.etcdctl("default", 1)?;
    default.is_refused(&format!("put /app/a 1 {ALICE}"), "permission denied")?;
    default.is_refused(&format!("role revoke-permission app /app/ --prefix {ROOT}"), "not granted")?;
    admin.mentions(&format!("role get app {ROOT}"), "/app/")?;
    for keyspace in ["default", "jobs"] {
        cluster
            .etcdctl(keyspace, 2)?
            .run(&format!("role grant-permission app readwrite /app/ --prefix {ROOT}"))?;
    }
    for keyspace in ["default", "events"] {
        let client = cluster.etcdctl(keyspace, 1)?;
        client.run(&format!("put /app/a 1 {ALICE}"))?;
        client.is_refused("get /app/a", "user name is empty")?;
        client.is_refused(&format!("put /other 1 {ALICE}"), "permission denied")?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let token = runtime.block_on(token_works_everywhere(cluster))?;
    let mut watch = runtime.block_on(start_watch(cluster, &token))?;
    println!("users, roles and tokens hold on every port");

    let althing = cluster.althing(2);
    althing.is_refused(&format!("keyspace create system {ALICE}"), "permission denied")?;
    althing.is_refused(&format!("keyspace delete events {ALICE}"), "permission denied")?;
    althing.run(&format!("keyspace create system {ROOT}"))?;
    althing.is_refused("get /app/a --keyspace system", "--user")?;
    althing.is_refused(&format!("put /app/a 1 --keyspace system {ALICE}"), "permission denied")?;
    althing.run(&format!("put /app/a 1 --keyspace system {ROOT}"))?;
    println!("only administrators manage keyspaces and open `system`");

    admin.run(&format!("user revoke-role alice app {ROOT}"))?;
    cluster.etcdctl("jobs", 2)?.is_refused(&format!("put /app/a 2 {ALICE}"), "permission denied")?;
    admin.run(&format!("put /app/a 1 {ROOT}"))?;
    let next = runtime.block_on(async { tokio::time::timeout(PATIENCE, watch.message()).await })??;
    ensure!(
        next.as_ref().is_some_and(|next| next.canceled && next.events.is_empty()),
        "the watch goes on: {next:?}"
    );
    admin.run(&format!("auth disable {ROOT}"))?;
    cluster.etcdctl("events", 2)?.prints("get /app/a --print-value-only", "1")?;
    println!("a revoked role, and turning authentication off, hold in other keyspaces at once");
    Ok(())
}

async fn start_watch(cluster: &Cluster, token: &str) -> anyhow::Result<Streaming<pb::WatchResponse>> {
    let create = pb::WatchCreateRequest { key: "/app/a".into(), ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut request = tonic::Request::new(tokio_stream::once(create).chain(tokio_stream::pending()));
    request.metadata_mut().insert("token", token.parse()?);
    let mut watch = WatchClient::connect(cluster.url("events", 2)).await?.watch(request).await?.into_inner();
    let created = watch.message().await?.context("the watch has ended")?;
    ensure!(created.created && !created.canceled, "the watch is refused: {created:?}");
    Ok(watch)
}

/// Returns alice's token.
async fn token_works_everywhere(cluster: &Cluster) -> anyhow::Result<String> {
    let login = pb::AuthenticateRequest { name: "alice".to_owned(), password: "secret".to_owned() };
    let token =
        AuthClient::connect(cluster.url("jobs", 0)).await?.authenticate(login).await?.into_inner().token;
    for keyspace in ["default", "events"] {
        let mut request =
            tonic::Request::new(pb::RangeRequest { key: "/app/a".into(), ..Default::default() });
        request.metadata_mut().insert("token", token.parse()?);
        let found = KvClient::connect(cluster.url(keyspace, 2)).await?.range(request).await;
        ensure!(
            found.with_context(|| format!("keyspace {keyspace} refuses the token"))?.into_inner().count == 1
        );
    }
    Ok(token)
}
