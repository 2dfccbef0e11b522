//! Writing to the cluster that is imported into. Every write is repeated through an outage, and takes effect once.

use backup_files::format::Auth;
use bytes::Bytes;
use etcd_proto::althingpb::ImportRequest;
use etcd_proto::etcdserverpb as pb;
use etcd_proto::leasepb::Lease;
use etcd_proto::mvccpb::KeyValue;
use prost::Message;
use restore::remote::{Remote, concurrently, count_all, failure, is_compacted, probe, unless_exists};
use restore::{Session, Users};
use sim_hooks::planted;
use tonic::Status;

use super::snapshot::{EMPTY_REVISION, Summary};
use client::{Client, EncodedRequest, refused};
use report::failure::Failure;
use report::output;

/// Keys that are listed at a time.
const PAGE_KEYS: i64 = 10_000;

/// The cluster, and what has been written to it.
pub(super) struct Target {
    client: Client,
    remote: Remote,
    written: Summary,
    /// Those of the cluster, if the keyspace is `default`. Only its import turns authentication on.
    users: Option<Users>,
    /// If authentication was turned on ahead of the users: the login, and the hash of the password that `root` got.
    locked: Option<(Session, Option<Bytes>)>,
}

impl Target {
    /// Refuses a cluster that somebody has written to.
    ///
    /// # Errors
    /// It has been written to, or does not answer.
    pub(super) async fn empty(client: &Client) -> Result<Target, Failure> {
        let target = Target::of(client).await?;
        match target.revision() {
            EMPTY_REVISION => Ok(target),
            revision => Err(Failure::new(format_args!(
                "the keyspace {} is not empty: it is at revision {revision}, and an import keeps the revisions of the source",
                client.keyspace().unwrap_or(keyspaces::DEFAULT)
            ))
            .next("run `althing keyspace create NAME` and add --keyspace NAME, or name a new cluster with --endpoints")),
        }
    }

    /// The client's keyspace, whatever it holds.
    pub(super) async fn of(client: &Client) -> Result<Target, Failure> {
        let found = client.read(&probe(0)).await?;
        let revision =
            found.header.map(|header| header.revision).filter(|revision| *revision > EMPTY_REVISION);
        let written = Summary { revision: revision.unwrap_or(0), ..Summary::default() };
        let users = client
            .keyspace()
            .is_none_or(|keyspace| keyspace == keyspaces::DEFAULT)
            .then(|| Users::of(client));
        Ok(Target {
            client: client.clone(),
            remote: Remote::new(client.clone()),
            written,
            users,
            locked: None,
        })
    }

    /// Turns authentication on if the source has it on. Only `root` can log in until [`finish`](Target::finish).
    pub(super) async fn lock(&mut self, auth: &Auth) -> Result<(), Failure> {
        if auth.is_enabled && self.takes_users() && self.locked.is_none() {
            let mut session = Session::find(&self.client).await?;
            session.lock(auth).await?;
            self.remote = Remote::new(session.client.clone());
            self.locked = Some((session, root_password(auth)));
        }
        Ok(())
    }

    /// A client that may still log in, now that authentication may have been turned on.
    pub(super) fn client(&self) -> &Client {
        self.locked.as_ref().map_or(&self.client, |(session, _)| &session.client)
    }

    pub(super) fn takes_users(&self) -> bool {
        self.users.is_some()
    }

    pub(super) fn written(&self) -> Summary {
        self.written
    }

    /// The revision that the writes so far have led to.
    pub(super) fn revision(&self) -> i64 {
        self.written.revision.max(EMPTY_REVISION)
    }

    /// Writes a batch of history.
    ///
    /// # Errors
    /// A refusal, another writer, or no answer from any member; likewise below.
    pub(super) async fn write(&mut self, batch: ImportRequest) -> Result<(), Failure> {
        let outcome = write_once(&self.remote, "exists already", &batch).await.map_err(|status| {
            let (revision, size) = (batch.revision, output::size(batch.encoded_len() as u64));
            failure(&format!("the changes up to revision {revision} ({size})"), &status)
        })?;
        if outcome == Written::Earlier
            && self.read(probe(0)).await?.header.unwrap_or_default().revision != batch.revision
        {
            return Err(Failure::new("another client has written to the cluster during the import"));
        }
        self.written.changes += batch.events.len() as u64;
        self.written.revision = batch.revision;
        Ok(())
    }

    /// Writes a batch of a history that is incomplete below `compacted`. The same entry compacts what it adds to that part, which
    /// cancels the watchers that would read it.
    ///
    /// End with [`compact`](Target::compact), because a keyspace below cluster version 8 only writes the batch.
    pub(super) async fn write_compacted(
        &mut self,
        mut batch: ImportRequest,
        compacted: i64,
    ) -> Result<(), Failure> {
        if self.revision() < compacted {
            batch.compacted = compacted.min(batch.revision);
        }
        planted!(RestoreCompactsLater => batch.compacted = 0);
        self.write(batch).await
    }

    /// Compacts, unless that has been done.
    pub(super) async fn compact(&mut self, revision: i64) -> Result<(), Failure> {
        if revision <= self.written.compacted {
            return Ok(());
        }
        let request = pb::CompactionRequest { revision, physical: false };
        match self.remote.call(&request).await {
            Err(status) if !is_compacted(&status) => return Err(failure("a compaction", &status)),
            _ => self.written.compacted = revision,
        }
        Ok(())
    }

    /// Goes on at `revision`, and compacts there, so that every watcher lists its keys again.
    pub(super) async fn skip_to(&mut self, revision: i64) -> Result<(), Failure> {
        if revision > self.revision() {
            self.write_compacted(ImportRequest { revision, ..ImportRequest::default() }, revision).await?;
        }
        self.compact(revision).await
    }

    pub(super) async fn get(&self, key: Bytes) -> Result<Option<KeyValue>, Failure> {
        Ok(self.read(pb::RangeRequest { key, ..Default::default() }).await?.kvs.pop())
    }

    /// The keys that `is_wanted` accepts.
    pub(super) async fn keys(&self, is_wanted: impl Fn(&Bytes) -> bool) -> Result<Vec<Bytes>, Failure> {
        let mut request =
            pb::RangeRequest { count_only: false, keys_only: true, limit: PAGE_KEYS, ..count_all(0) };
        let mut keys = Vec::new();
        loop {
            let page = self.read(request.clone()).await?.kvs;
            let Some(last) = page.last() else { return Ok(keys) };
            request.key = [&last.key[..], b"\0"].concat().into();
            keys.extend(page.into_iter().map(|kv| kv.key).filter(&is_wanted));
        }
    }

    /// The last step: leases with their full TTL, roles, users, and authentication. From here on leases expire, so no more
    /// history can be written.
    pub(super) async fn finish(&mut self, leases: &[Lease], auth: &Auth) -> Result<(), Failure> {
        self.grant(leases).await.map_err(|status| failure("the leases", &status))?;
        if let Some((session, password)) = self.locked.take() {
            session.finish(auth).await?;
            if auth.stored.is_none() && password != root_password(auth) {
                output::warning(
                    "root's password has changed in the source; here it is the old one until `althing user passwd root`",
                );
            }
            if !auth.is_enabled {
                output::warning(
                    "authentication was turned off in the source; here it is on until `althing auth disable`",
                );
            }
        } else if let Some(users) = &self.users {
            users.restore(auth).await?;
            if auth.is_enabled {
                users.enable().await?;
            }
        } else if let Some(keyspace) = self.client.keyspace() {
            Users::of(&self.client.in_keyspace(keyspaces::DEFAULT)).restore_in(keyspace, auth).await?;
        }
        let (leases, roles, users) = (leases.len(), auth.roles.len(), auth.users.len());
        self.written = Summary { leases, roles, users, ..self.written };
        Ok(())
    }

    async fn grant(&self, leases: &[Lease]) -> Result<(), Status> {
        let grants = leases.iter().map(|&Lease { id, ttl, .. }| {
            let (remote, request) = (self.remote.clone(), pb::LeaseGrantRequest { id, ttl });
            async move { unless_exists(remote.call(&request).await) }
        });
        concurrently(grants).await.map(drop)
    }

    pub(super) async fn read(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Failure> {
        self.remote.range(request).await.map_err(|status| refused(&status))
    }
}

fn root_password(auth: &Auth) -> Option<Bytes> {
    auth.users.iter().find(|user| user.name == etcd_machine::ROOT).map(|root| root.password.clone())
}

#[derive(PartialEq, Eq)]
enum Written {
    Now,
    /// By an attempt whose answer was lost.
    Earlier,
}

/// Repeats a write that is refused with `duplicate` in its message if it has been executed before.
async fn write_once(remote: &Remote, duplicate: &str, batch: &ImportRequest) -> Result<Written, Status> {
    let request = EncodedRequest::of(batch);
    match remote.repeat(&request).await {
        Ok(_) => Ok(Written::Now),
        Err(status) if request.times_sent() > 1 && status.message().contains(duplicate) => {
            Ok(Written::Earlier)
        }
        Err(status) => Err(status),
    }
}
