//! Reading from the running cluster that is imported.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use backup_files::format::Auth;
use encryption::Keyring;
use etcd_proto::Streaming;
use etcd_proto::etcdserverpb as pb;
use etcd_proto::leasepb::Lease;
use etcd_proto::mvccpb::{Event, event::EventType};
use pb::WatchClient;
use pb::watch_request::RequestUnion;
use restore::remote::{Remote, concurrently, count_all, is_compacted, is_transient, probe};
use tempfile::NamedTempFile;
use tokio_stream::StreamExt;
use tonic::{Code, Status};

use super::batch::revision_of;
use super::download::{cannot_write, download};
use super::fence::Fence;
use super::snapshot::Snapshot;
use crate::ImportOptions;
use client::{Channel, Client, Credentials, authority, refused};
use report::failure::Failure;

/// How long a watch may take to deliver a revision that the source is known to have.
pub(super) const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Where the source is, and how to log in there.
#[derive(Clone)]
pub(super) struct Endpoint {
    address: String,
    credentials: Arc<Credentials>,
}

impl Endpoint {
    /// With a connection of its own.
    fn client(&self) -> Client {
        Client::new(std::slice::from_ref(&self.address), self.credentials.clone(), false)
    }
}

/// One member of the source.
pub(super) struct Source {
    endpoint: Endpoint,
    remote: Remote,
    /// What encrypts the temporary files that hold its data.
    pub(super) keys: Option<Keyring>,
    /// The header of the last linearizable read.
    latest: Option<pb::ResponseHeader>,
}

impl Source {
    /// Connects to `HOST:PORT`.
    ///
    /// # Errors
    /// It is not an address, or nobody answers there.
    pub(super) async fn connect(source: &str, options: &ImportOptions) -> Result<Source, Failure> {
        let endpoint =
            Endpoint { address: authority(source)?, credentials: options.source_credentials.clone() };
        // The usual advice is about --endpoints, which names the target here.
        new_channel(&endpoint).await.map_err(|failure| {
            Failure::new(format_args!("cannot connect to the source: {}", failure.what()))
                .next("check that this is its client port; TLS and logins need --source-cacert, --source-cert, --source-key or --source-user")
        })?;
        let remote = Remote::new(endpoint.client());
        Ok(Source { endpoint, remote, keys: options.keys.clone(), latest: None })
    }

    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Its fence, which is not raised yet. The revision must have been read.
    pub(super) fn fence(&self) -> Fence {
        Fence::new(self.remote.clone(), self.latest.map_or(0, |header| header.member_id))
    }

    /// Downloads a snapshot, which holds at least the revision that was last read.
    ///
    /// # Errors
    /// The source refuses or stays unreachable; likewise below.
    pub(super) async fn snapshot(&self) -> Result<Snapshot, Failure> {
        let mut file = NamedTempFile::new().map_err(cannot_write)?;
        let snapshot = download(new_channel(&self.endpoint).await?, &mut file, self.keys.as_ref()).await?;
        let (found, expected) = (snapshot.revision(), self.last_revision());
        if found < expected {
            let what = format!("the source is at revision {expected}, but its snapshot ends at {found}");
            return Err(Failure::new(what).next("name one member as the source, not a load balancer"));
        }
        Ok(snapshot)
    }

    /// The revision that was last read.
    pub(super) fn last_revision(&self) -> i64 {
        self.latest.map_or(0, |header| header.revision)
    }

    /// Reads the current revision: it covers every acknowledged write.
    pub(super) async fn revision(&mut self) -> Result<i64, Failure> {
        let found = self.remote.range(probe(0)).await.map_err(failure)?;
        self.observe(found.header.unwrap_or_default())
    }

    /// The same with one attempt; `None` if the source is unreachable or has no quorum.
    pub(super) async fn try_revision(&mut self) -> Result<Option<i64>, Failure> {
        match self.remote.call_once(&probe(0)).await {
            Ok(found) => self.observe(found.header.unwrap_or_default()).map(Some),
            Err(status) if is_transient(&status) => Ok(None),
            Err(status) => Err(failure(status)),
        }
    }

    fn observe(&mut self, header: pb::ResponseHeader) -> Result<i64, Failure> {
        match self.latest.replace(header) {
            Some(last) if last.cluster_id != header.cluster_id || last.revision > header.revision => {
                Err(Failure::new("the source was replaced, or restored to an older state, during the import"))
            }
            _ => Ok(header.revision),
        }
    }

    /// The number of keys at a revision; `None` if it is compacted.
    pub(super) async fn count(&self, revision: i64) -> Result<Option<i64>, Failure> {
        Ok(self.read_unless_compacted(count_all(revision)).await?.map(|found| found.count))
    }

    pub(super) async fn read_unless_compacted(
        &self,
        request: pb::RangeRequest,
    ) -> Result<Option<pb::RangeResponse>, Failure> {
        match self.remote.range(request).await {
            Ok(found) => Ok(Some(found)),
            Err(status) if is_compacted(&status) => Ok(None),
            Err(status) => Err(failure(status)),
        }
    }

    /// The compacted revision, clamped to `low..=high`. No call returns it, so reads search for it; one read if it is `low`.
    pub(super) async fn compacted(&self, mut low: i64, mut high: i64) -> Result<i64, Failure> {
        let mut tried = low;
        while low < high {
            match self.read_unless_compacted(probe(tried)).await? {
                Some(_) => high = tried,
                None => low = tried + 1,
            }
            tried = low.midpoint(high);
        }
        Ok(low)
    }

    /// The leases that exist now. One that expires meanwhile is left out: its keys are deleted by then.
    pub(super) async fn leases(&self) -> Result<Vec<Lease>, Failure> {
        let listed = self.remote.call(&pb::LeaseLeasesRequest {}).await.map_err(failure)?.leases;
        let lookups = listed.into_iter().map(|pb::LeaseStatus { id }| {
            let (remote, request) = (self.remote.clone(), pb::LeaseTimeToLiveRequest { id, keys: false });
            async move {
                let found = remote.call(&request).await?;
                Ok(Lease { id, ttl: found.granted_ttl, remaining_ttl: 0 })
            }
        });
        let mut leases = concurrently(lookups).await.map_err(failure)?;
        leases.retain(|lease| lease.ttl > 0);
        Ok(leases)
    }

    /// Whether users and roles are certainly still those of a snapshot.
    pub(super) async fn has_auth(&self, known: &Auth) -> Result<bool, Failure> {
        match self.remote.call(&pb::AuthStatusRequest {}).await {
            Ok(now) => Ok((now.enabled, now.auth_revision) == (known.is_enabled, known.revision)),
            // etcd 3.4, where nothing reveals a changed password.
            Err(status) if status.code() == Code::Unimplemented => {
                let has_none = self.has_no_users_or_roles().await.map_err(failure)?;
                Ok(has_none && known.users.is_empty() && known.roles.is_empty())
            }
            Err(status) => Err(failure(status)),
        }
    }

    async fn has_no_users_or_roles(&self) -> Result<bool, Status> {
        Ok(self.remote.call(&pb::AuthUserListRequest {}).await?.users.is_empty()
            && self.remote.call(&pb::AuthRoleListRequest {}).await?.roles.is_empty())
    }

    /// Describes a client's write in the revisions above `after` up to `upto`. `None` if they certainly did nothing but delete the keys
    /// of leases that have ended. That goes on after all clients have stopped, and the target does the same by itself.
    pub(super) async fn client_write(&self, after: i64, upto: i64) -> Result<Option<String>, Failure> {
        if after >= upto {
            return Ok(None);
        }
        let Ok(Some(events)) =
            tokio::time::timeout(WATCH_TIMEOUT, self.events_until_write(after, upto)).await
        else {
            return Ok(Some(format!("changes up to revision {upto}, which cannot be read")));
        };
        let leases = self.remote.call(&pb::LeaseLeasesRequest {}).await.map_err(failure)?.leases;
        let live: HashSet<i64> = leases.iter().map(|lease| lease.id).collect();
        let is_write = |event: &&Event| lease_of_deleted(event).is_none_or(|lease| live.contains(&lease));
        Ok(events.iter().find(is_write).map(|event| {
            let verb = if event.r#type() == EventType::Delete { "delete" } else { "put" };
            let key = event.kv.as_ref().map(|kv| report::output::readable(&kv.key)).unwrap_or_default();
            format!("a {verb} of the key {key} at revision {}", revision_of(event))
        }))
    }

    /// Stops early at an event that cannot be an expiry.
    async fn events_until_write(&self, mut after: i64, upto: i64) -> Option<Vec<Event>> {
        let mut watch = watch(&self.endpoint, after + 1, true).await?;
        let (mut events, mut has_write) = (Vec::new(), false);
        while after < upto && !has_write {
            let more = watch.message().await.ok()?.filter(|response| !response.canceled)?.events;
            after = more.last().map_or(after, revision_of);
            has_write = more.iter().any(|event| lease_of_deleted(event).is_none());
            events.extend(more);
        }
        Some(events)
    }
}

/// The lease of the key that the event deletes.
fn lease_of_deleted(event: &Event) -> Option<i64> {
    let lease = event.prev_kv.as_ref()?.lease;
    (event.r#type() == EventType::Delete && lease != 0).then_some(lease)
}

/// Watches all keys on a connection of its own; `None` if the source does not answer.
pub(super) async fn watch(
    endpoint: &Endpoint,
    start_revision: i64,
    prev_kv: bool,
) -> Option<Streaming<pb::WatchResponse>> {
    let (key, range_end) = ("\0".into(), "\0".into());
    let create = pb::WatchCreateRequest { key, range_end, start_revision, prev_kv, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tokio_stream::iter([request]).chain(tokio_stream::pending());
    let mut client =
        WatchClient::new(new_channel(endpoint).await.ok()?).max_decoding_message_size(usize::MAX);
    Some(client.watch(requests).await.ok()?.into_inner())
}

async fn new_channel(endpoint: &Endpoint) -> Result<Channel, Failure> {
    Ok(endpoint.client().live_channel().await?)
}

fn failure(status: Status) -> Failure {
    let failure = Failure::new(format_args!("cannot read from the source: {}", refused(&status).what()));
    match is_transient(&status) {
        true => failure,
        false => failure.next("if it needs a login: --source-user root:PASSWORD"),
    }
}
