//! Everything that a client can learn of a cluster.

use std::fmt;
use std::time::Duration;

use anyhow::{Context, ensure};
use etcd_proto::etcdserverpb as pb;
use etcd_proto::mvccpb::Event;
use pb::AuthClient;
use pb::KvClient;
use pb::LeaseClient;
use pb::WatchClient;
use pb::watch_request::RequestUnion;
use tonic::transport::{Channel, Endpoint};

/// Revisions that are read, spread over what can be read.
const REVISIONS: i64 = 40;

/// See the module's description.
pub struct Contents {
    revision: i64,
    compacted: i64,
    /// All pairs at some revisions, oldest first.
    past: Vec<pb::RangeResponse>,
    events: Vec<Event>,
    leases: Vec<pb::LeaseTimeToLiveResponse>,
    roles: Vec<pb::AuthRoleGetResponse>,
    users: Vec<pb::AuthUserGetResponse>,
}

/// Connects to the first of some endpoints.
///
/// # Errors
/// If nobody answers.
pub async fn connect(endpoints: &str) -> anyhow::Result<Channel> {
    let first = endpoints.split(',').next().unwrap_or_default();
    let address = first.trim_start_matches("http://");
    Ok(Endpoint::from_shared(format!("http://{address}"))?.connect().await?)
}

impl Contents {
    /// Reads everything.
    ///
    /// # Errors
    /// If the server refuses something.
    pub async fn of(endpoints: &str) -> anyhow::Result<Contents> {
        let channel = connect(endpoints).await?;
        let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let all = |revision| pb::RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision,
            ..Default::default()
        };
        let latest = kv.range(all(0)).await?.into_inner();
        let revision = latest.header.map_or(0, |header| header.revision);
        let (compacted, events) = events(channel.clone(), revision).await?;
        let mut past = Vec::new();
        for step in 0..=REVISIONS {
            let at = compacted + (revision - compacted) * step / REVISIONS;
            past.push(pb::RangeResponse { header: None, ..kv.range(all(at)).await?.into_inner() });
        }
        let (leases, (roles, users)) = (leases(channel.clone()).await?, people(channel).await?);
        Ok(Contents { revision, compacted, past, events, leases, roles, users })
    }

    /// Says what differs first.
    ///
    /// # Errors
    /// If something does.
    pub fn compare(&self, other: &Contents) -> anyhow::Result<()> {
        ensure!(
            (self.revision, self.compacted) == (other.revision, other.compacted),
            "revisions {}..{} became {}..{}",
            self.compacted,
            self.revision,
            other.compacted,
            other.revision
        );
        same("what stood at a revision", &self.past, &other.past)?;
        same("event", &self.events, &other.events)?;
        same("lease", &self.leases, &other.leases)?;
        same("role", &self.roles, &other.roles)?;
        same("user", &self.users, &other.users)
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs = self.past.iter().map(|at| at.kvs.len()).sum::<usize>();
        write!(
            f,
            "revisions {}..{}, {pairs} pairs at {} of them, {} events, {} leases, {} roles, {} users",
            self.compacted,
            self.revision,
            self.past.len(),
            self.events.len(),
            self.leases.len(),
            self.roles.len(),
            self.users.len()
        )
    }
}

fn same<T: PartialEq + fmt::Debug>(what: &str, ours: &[T], theirs: &[T]) -> anyhow::Result<()> {
    ensure!(ours.len() == theirs.len(), "{} of {what} became {}", ours.len(), theirs.len());
    for (ours, theirs) in ours.iter().zip(theirs) {
        ensure!(ours == theirs, "{what} {ours:?} became {theirs:?}");
    }
    Ok(())
}

/// The compacted revision, and all events from it on; none if it is the latest, which may have been bumped to.
async fn events(channel: Channel, revision: i64) -> anyhow::Result<(i64, Vec<Event>)> {
    let wish = |start_revision| pb::WatchCreateRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        start_revision,
        prev_kv: true,
        ..Default::default()
    };
    let first = pb::RangeRequest { key: "key".into(), revision: 1, ..Default::default() };
    let is_compacted = KvClient::new(channel.clone()).range(first).await.is_err();
    let mut watch = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut listen = async |start: i64| {
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(wish(start))) };
        let requests = tokio_stream::StreamExt::chain(tokio_stream::iter([request]), tokio_stream::pending());
        anyhow::Ok(watch.watch(requests).await?.into_inner())
    };
    // A watch that begins too early is told where history begins.
    let mut refused = listen(1).await?;
    let mut compacted = 0;
    while is_compacted && compacted == 0 {
        compacted = refused.message().await?.context("the watch ended")?.compact_revision;
    }
    let mut told = listen(compacted.max(1)).await?;
    let mut events: Vec<Event> = Vec::new();
    let seen =
        |events: &[Event]| events.last().and_then(|event| event.kv.as_ref()).map_or(0, |kv| kv.mod_revision);
    while seen(&events).max(compacted).max(1) < revision {
        let next = tokio::time::timeout(Duration::from_secs(10), told.message()).await;
        events.extend(next.context("events are missing")??.context("the watch ended")?.events);
    }
    Ok((compacted, events))
}

/// With their keys; how long they have left depends on the moment.
async fn leases(channel: Channel) -> anyhow::Result<Vec<pb::LeaseTimeToLiveResponse>> {
    let mut client = LeaseClient::new(channel);
    let mut ids: Vec<i64> = client
        .lease_leases(pb::LeaseLeasesRequest {})
        .await?
        .into_inner()
        .leases
        .iter()
        .map(|lease| lease.id)
        .collect();
    ids.sort_unstable();
    let mut leases = Vec::new();
    for id in ids {
        let request = pb::LeaseTimeToLiveRequest { id, keys: true };
        let mut lease = client.lease_time_to_live(request).await?.into_inner();
        lease.keys.sort_unstable();
        leases.push(pb::LeaseTimeToLiveResponse { header: None, ttl: 0, ..lease });
    }
    Ok(leases)
}

type People = (Vec<pb::AuthRoleGetResponse>, Vec<pb::AuthUserGetResponse>);

async fn people(channel: Channel) -> anyhow::Result<People> {
    let mut client = AuthClient::new(channel);
    let (mut roles, mut users) = (Vec::new(), Vec::new());
    let mut names = client.role_list(pb::AuthRoleListRequest {}).await?.into_inner().roles;
    names.retain(|name| name != "root"); // D40
    for role in names {
        let role = client.role_get(pb::AuthRoleGetRequest { role }).await?.into_inner();
        roles.push(pb::AuthRoleGetResponse { header: None, ..role });
    }
    for name in client.user_list(pb::AuthUserListRequest {}).await?.into_inner().users {
        let user = client.user_get(pb::AuthUserGetRequest { name }).await?.into_inner();
        users.push(pb::AuthUserGetResponse { header: None, ..user });
    }
    Ok((roles, users))
}
