//! `althing import` and `althing snapshot`: a cluster's contents into a file, and from a file or a running cluster into an
//! empty one.
//!
//! ```text
//!   source.rs ──download.rs──▶ snapshot.rs ──copy.rs────┐
//!       └───────spool.rs─────────────────────follow.rs──┴──batch.rs──▶ target.rs
//! ```
//!
//! Files are in etcd's format, whoever wrote them. Keys keep their revisions and versions, so that watchers and remembered
//! revisions stay valid. Nothing is written before the file has been read whole.

mod batch;
mod copy;
mod download;
mod follow;
mod lag;
mod remote;
mod snapshot;
mod source;
mod spool;
mod target;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::json;
use tempfile::NamedTempFile;

use crate::client::Client;
use crate::failure::{Failure, Outcome};
use crate::output;
use snapshot::{EMPTY_REVISION, Snapshot, Summary};
use source::Source;
use target::Target;

/// `althing import`.
#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    /// A snapshot file, a copy of etcd's member/snap/db, or HOST:PORT of a running cluster
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Keep copying the source's changes; on Ctrl-C, drain to its latest revision and finish
    #[arg(long)]
    follow: bool,
}

/// `althing snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a snapshot of a member's data to a file, as `etcdctl snapshot save` does
    Save {
        /// The file to write
        file: PathBuf,
    },
    /// Verify a snapshot file, and show what it holds
    Status {
        /// The snapshot file
        file: PathBuf,
    },
    /// Restore a snapshot into an empty cluster; the same as `althing import`
    Restore(ImportArgs),
}

/// Does what is asked of a snapshot.
///
/// # Errors
/// The cluster's refusal, no answer, or a file that cannot be written or is not sound.
pub async fn run_snapshot(client: &Client, command: &SnapshotCommand) -> Outcome {
    match command {
        SnapshotCommand::Save { file } => save(client, file).await,
        SnapshotCommand::Status { file } => status(client, file),
        SnapshotCommand::Restore(args) => run(client, args).await,
    }
}

/// The file gets its name only once it is verified and durable, so a failure leaves an older backup in place.
async fn save(client: &Client, path: &Path) -> Outcome {
    let cannot = |error| Failure::new(format_args!("cannot write {}: {error}", path.display()));
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = NamedTempFile::new_in(directory).map_err(cannot)?;
    let snapshot = download::download(client.live_channel().await?, &mut file).await?;
    file.as_file().sync_all().map_err(cannot)?;
    file.persist(path).map_err(|error| cannot(error.error))?;
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(cannot)?;
    report(client, &path.display().to_string(), &snapshot.summary)
}

fn status(client: &Client, path: &Path) -> Outcome {
    let name = path.display().to_string();
    report(client, &name, &Snapshot::read(path, &name)?.summary)
}

/// Imports everything, and says what that was.
///
/// # Errors
/// The source cannot be read or is damaged, the cluster is not empty, or it refuses something.
pub async fn run(client: &Client, args: &ImportArgs) -> Outcome {
    let mut target = Target::empty(client).await?;
    let Imported { is_verified, has_auth } = import(args, &mut target).await.inspect_err(|_| {
        if target.revision() > EMPTY_REVISION {
            eprintln!("warning: the cluster holds an incomplete import; start again with an empty one");
        }
    })?;
    report(client, "imported", &Summary { is_verified, ..target.written() })?;
    match has_auth && !client.json {
        true => output::line("authentication is on, as in the source: use --user NAME:PASSWORD from now on"),
        false => Ok(ExitCode::SUCCESS),
    }
}

struct Imported {
    is_verified: bool,
    has_auth: bool,
}

async fn import(args: &ImportArgs, target: &mut Target) -> Result<Imported, Failure> {
    let file = Path::new(&args.source);
    let snapshot = match (file.exists(), args.follow) {
        (true, true) => {
            return Err(Failure::new("--follow needs a running cluster, not a file").next("omit --follow"));
        }
        (true, false) => Snapshot::read(file, &args.source)?,
        (false, true) => {
            let auth = follow::follow(Source::connect(&args.source).await?, target).await?;
            return Ok(Imported { is_verified: true, has_auth: auth.is_enabled });
        }
        (false, false) => {
            let mut source = Source::connect(&args.source).await?;
            // A linearizable read makes the member catch up first. One that has lost its quorum is still worth importing.
            if source.try_revision().await?.is_none() {
                eprintln!("warning: the source has no quorum; its snapshot may lack the latest writes");
            }
            source.snapshot().await?
        }
    };
    copy::copy(&snapshot, target).await?;
    target.finish(&snapshot.leases, &snapshot.auth).await?;
    Ok(Imported { is_verified: snapshot.summary.is_verified, has_auth: snapshot.auth.is_enabled })
}

fn report(client: &Client, what: &str, summary: &Summary) -> Outcome {
    let Summary { changes, revision, compacted, leases, roles, users, is_verified } = *summary;
    if client.json {
        return output::json(&json!({
            "changes": changes, "revision": revision, "compacted": compacted,
            "leases": leases, "roles": roles, "users": users, "verified": is_verified,
        }));
    }
    output::line(format_args!(
        "{what}: {changes} changes up to revision {revision}, {leases} leases, {roles} roles and {users} users"
    ))?;
    match is_verified {
        true => Ok(ExitCode::SUCCESS),
        false => output::line(
            "unverified: the file has no digest (a copy of member/snap/db, or a truncated backup), so damage to its values \
             cannot be detected",
        ),
    }
}
