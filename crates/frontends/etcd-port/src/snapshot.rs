//! The Snapshot RPC: this member's state as an etcd snapshot file, which etcd's backup tools can read and restore.
//!
//! ```text
//!   key        revision _ number [t]   a pair, or a tombstone        meta       compacted revision
//!   lease      id                      its time to live              auth       whether authentication is on
//!   authUsers  name                    password and roles            authRoles  name: permissions
//!   althingAuth  auth revision         users and roles as Althing stores them; etcd ignores this bucket
//!   althingOmitted  name               the cluster's other keyspaces, so that nobody takes `default` for all of it; likewise
//! ```
//!
//! The file is made while it is sent, twice over: first for its length. Nothing is written to a disk.
//!
//! # Source
//! etcd `server/storage/schema`, `server/storage/mvcc/revision.go`.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

use bbolt::{Layout, Row, Writer};
use etcd_machine::{Backup, EventKind, ImportedChange, NumberedChange, Revision, User};
use etcd_proto::etcdserverpb as pb;
use etcd_proto::{authpb, leasepb};
use keyspaces::{Keyspaces, RELAY};
use prost::Message;
use sha2::{Digest, Sha256};
use storage::EngineError;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use types::ColdSort;

use crate::auth::permission_message;
use crate::call::Call;
use crate::config::ETCD_API_VERSION;
use crate::context::ServerContext;
use crate::convert;
use crate::errors;

sim_hooks::knob! {
    /// Bytes in one message.
    const PART_LEN: usize = 64 << 10, simulated: 512..=4096;
}

type Parts = mpsc::Sender<Result<pb::SnapshotResponse, Status>>;

pub(crate) async fn snapshot(
    context: &Arc<ServerContext>,
    call: Call,
    _request: pb::SnapshotRequest,
) -> Result<ReceiverStream<Result<pb::SnapshotResponse, Status>>, Status> {
    let backup = context.reader_by(&call.caller).backup().map_err(errors::of_read)?;
    let header = context.header(backup.revision());
    let omitted = match (&context.other, &context.config.keyspaces) {
        (None, Some(keyspaces)) => other_keyspaces(keyspaces),
        _ => Vec::new(),
    };
    let (parts, output) = mpsc::channel(2);
    let (metrics, started) = (context.metrics.clone(), Instant::now());
    serving::spawn_blocking(move || match send(&backup, &omitted, header, &parts) {
        Ok(()) => metrics.snapshots.record(started.elapsed()),
        Err(Interruption::Gone) => {}
        Err(Interruption::Engine(error)) => {
            tracing::error!(%error, "a snapshot cannot be read");
            parts.blocking_send(Err(Status::internal(format!("etcdserver: {error}")))).ok();
        }
    });
    Ok(ReceiverStream::new(output))
}

/// Those that a backup of the whole cluster would hold.
fn other_keyspaces(keyspaces: &Keyspaces) -> Vec<String> {
    let catalog = keyspaces.catalog();
    let saved = catalog.keyspaces().iter().filter(|keyspace| keyspace.is_ready() && keyspace.model != RELAY);
    saved.map(|keyspace| keyspace.name.clone()).collect()
}

/// Why a snapshot ended early.
#[derive(Debug)]
enum Interruption {
    Engine(EngineError),
    /// Whoever asked no longer listens.
    Gone,
}

impl From<EngineError> for Interruption {
    fn from(error: EngineError) -> Interruption {
        Interruption::Engine(error)
    }
}

impl From<io::Error> for Interruption {
    fn from(_: io::Error) -> Interruption {
        Interruption::Gone
    }
}

/// Writes a snapshot file, without the SHA-256 digest that follows it.
///
/// # Errors
/// The state cannot be read, or `out` not written.
pub fn write_snapshot(backup: &Backup, out: impl Write) -> io::Result<()> {
    let layout = write(backup, &[], Writer::new(io::sink(), Layout::default())?);
    match layout.and_then(|layout| write(backup, &[], Writer::new(out, layout)?)) {
        Ok(_) => Ok(()),
        Err(Interruption::Engine(error)) => Err(io::Error::other(error)),
        Err(Interruption::Gone) => Err(io::ErrorKind::BrokenPipe.into()),
    }
}

fn send(
    backup: &Backup,
    omitted: &[String],
    header: pb::ResponseHeader,
    parts: &Parts,
) -> Result<(), Interruption> {
    let layout = write(backup, omitted, Writer::new(io::sink(), Layout::default())?)?;
    let mut output =
        Output { header, parts, left: layout.file_len(), part: Vec::new(), digest: Sha256::new() };
    write(backup, omitted, Writer::new(&mut output, layout)?)?;
    output.finish()?;
    Ok(())
}

fn write<W: Write>(backup: &Backup, omitted: &[String], mut file: Writer<W>) -> Result<Layout, Interruption> {
    let sorted = |mut rows: Vec<Row>| {
        rows.cold_sort();
        rows.into_iter().map(Ok::<_, Interruption>)
    };
    file.bucket("key", backup.changes()?.map(|change| Ok::<_, Interruption>(change_row(change?))))?;
    let lease = |(id, ttl): (i64, i64)| {
        let message = leasepb::Lease { id, ttl, remaining_ttl: 0 };
        (id.to_be_bytes().to_vec(), message.encode_to_vec())
    };
    file.bucket("lease", sorted(backup.leases()?.into_iter().map(lease).collect()))?;
    let role = |(name, permissions): (String, Vec<_>)| {
        let key_permission = permissions.into_iter().map(permission_message).collect();
        let message = authpb::Role { name: name.clone().into(), key_permission };
        (name.into_bytes(), message.encode_to_vec())
    };
    file.bucket("authRoles", sorted(backup.roles()?.into_iter().map(role).collect()))?;
    file.bucket("authUsers", sorted(backup.users()?.into_iter().map(user_row).collect()))?;
    let auth = backup.auth();
    if let Some(rows) = backup.auth_rows()? {
        file.bucket("althingAuth", sorted(vec![(auth.revision.to_be_bytes().into(), rows.into())]))?;
    }
    let auth =
        [("authEnabled", vec![auth.enabled.into()]), ("authRevision", auth.revision.to_be_bytes().into())];
    file.bucket("auth", sorted(auth.map(|(key, value)| (key.into(), value)).into()))?;
    let compacted =
        [backup.compacted()].into_iter().filter(|compacted| *compacted > 0).flat_map(|compacted| {
            ["finishedCompactRev", "scheduledCompactRev"].map(|key| (key.into(), revision(compacted, 0)))
        });
    file.bucket("meta", sorted(compacted.collect()))?;
    if !omitted.is_empty() {
        file.bucket(
            "althingOmitted",
            sorted(omitted.iter().map(|name| (name.clone().into(), Vec::new())).collect()),
        )?;
    }
    // Who takes part is said anew when a cluster is made from the file. etcd's own files list members, which tells them from ours.
    for empty in ["alarm", "cluster", "members", "members_removed"] {
        file.bucket(empty, sorted(Vec::new()))?;
    }
    Ok(file.finish()?)
}

fn change_row((number, ImportedChange { kind, kv }): NumberedChange) -> Row {
    let mut key = revision(kv.mod_revision, number);
    let kv = match kind {
        EventKind::Put => kv,
        EventKind::Delete => {
            key.push(b't');
            etcd_machine::KeyValue { key: kv.key, ..etcd_machine::KeyValue::default() }
        }
    };
    (key, convert::key_value(kv).encode_to_vec())
}

fn revision(revision: Revision, number: u32) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &u64::from(number).to_be_bytes()].concat()
}

fn user_row((name, user): (String, User)) -> Row {
    // etcd cannot disable a user, so such a one has no password there.
    let password = user.password.clone().filter(|_| !user.is_disabled());
    let message = authpb::User {
        name: name.clone().into(),
        options: Some(authpb::UserAddOptions { no_password: password.is_none() }),
        password: password.map(|password| password.0).unwrap_or_default(),
        roles: user.roles,
    };
    (name.into_bytes(), message.encode_to_vec())
}

/// Sends what is written to it in parts, and a digest at the end.
struct Output<'p> {
    header: pb::ResponseHeader,
    parts: &'p Parts,
    left: u64,
    part: Vec<u8>,
    digest: Sha256,
}

impl Output<'_> {
    fn send(&mut self) -> io::Result<()> {
        let blob = std::mem::take(&mut self.part);
        self.left = self.left.saturating_sub(blob.len() as u64);
        let part = pb::SnapshotResponse {
            header: Some(self.header),
            remaining_bytes: self.left,
            blob: blob.into(),
            version: ETCD_API_VERSION.to_owned(),
        };
        self.parts.blocking_send(Ok(part)).map_err(io::Error::other)
    }

    fn finish(mut self) -> io::Result<()> {
        if !self.part.is_empty() {
            self.send()?;
        }
        self.part = self.digest.finalize_reset().to_vec();
        self.send()
    }
}

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.digest.update(bytes);
        self.part.extend_from_slice(bytes);
        if self.part.len() >= PART_LEN.get() {
            self.send()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
