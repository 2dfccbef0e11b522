//! The flags of `althing import` and `althing snapshot`. The crates `migrate`, `backup-files`, `restore` and `timeline` do the work.

mod archive;
mod restore;
mod save;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use client::Client;
use destination::Destination;
use report::failure::{Failure, Outcome};
use secret::{Secret, SecretUrl};

use crate::key_file::KeyFileArg;
use restore::RestoreArgs;
use save::SaveArgs;
pub(crate) use save::refuse_plaintext;

/// `althing import`.
#[derive(Clone, Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// If SOURCE is the RDB file of one shard of a cluster, the files of the others
    #[arg(value_name = "RDB_FILE", conflicts_with_all = ["follow", "log_dir"])]
    more_files: Vec<PathBuf>,
    /// Overwrite the copy of an earlier run, even if Redis has since lost writes that only the copy has. If Redis shows no ids, this
    /// also covers its later reconnections
    #[arg(long, requires = "follow")]
    replace_copy: bool,
}

/// What `althing import` and `althing snapshot restore` share.
#[derive(Clone, Debug, Args)]
struct CommonArgs {
    /// What `snapshot save` has written, a snapshot of etcd, s3://BUCKET/PREFIX/NAME, a copy of etcd's member/snap/db, or HOST:PORT of a running cluster;
    /// for a Redis keyspace, an RDB file or redis://[[USER]:PASSWORD@]HOST[:PORT]; for a ZooKeeper keyspace, ZooKeeper's dataDir or snapshot file;
    /// for the registry, consul://HOST[:PORT]
    #[arg(value_name = "SOURCE")]
    source: SecretUrl,
    /// Keep copying the source's changes; on Ctrl-C, cut over and leave the source refusing writes, if it allows that
    #[arg(long)]
    follow: bool,
    /// Says what --follow does anyway
    #[arg(long = "fence-source", requires = "follow", hide = true)]
    _fence_source: bool,
    /// Do not examine the source: take over none of a Redis' users and settings, leave out an etcd's users whose names are taken, and let
    /// protected data into an open cluster
    #[arg(long)]
    skip_plan: bool,
    /// ZooKeeper's dataLogDir, if its transaction logs are not in SOURCE
    #[arg(long, value_name = "DIR", conflicts_with = "follow")]
    log_dir: Option<PathBuf>,
    /// Raise revisions, fences and zxids by N, and compact there, so that clients never see them go backwards.
    /// With 0, a whole backup keeps its revisions and history [default: up to the clock for a restore and for Althing's own files, 0 for a migration]
    #[arg(long, value_name = "N", conflicts_with = "follow", value_parser = clap::value_parser!(i64).range(0..=1 << 48))]
    bump_revision: Option<i64>,
    /// Set by `snapshot restore`.
    #[arg(skip)]
    is_restore: bool,
    /// Let sagas, transactions and messages that were open go on at once, although they may have ended otherwise since
    #[arg(long)]
    resume_open_work: bool,
    #[command(flatten)]
    key_file: KeyFileArg,
    #[command(flatten)]
    login: SourceLogin,
}

/// How to reach a running source. `--cacert`, `--cert`, `--key` and `--user` are the target's.
#[derive(Clone, Debug, Args)]
pub struct SourceLogin {
    /// CA certificates that verify a running source, in PEM [default: the system's]
    #[arg(long, value_name = "FILE")]
    source_cacert: Option<PathBuf>,
    /// Client certificate for a running source, in PEM
    #[arg(long, value_name = "FILE", requires = "source_key")]
    source_cert: Option<PathBuf>,
    /// Private key of that certificate, in PEM
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
    /// The login for a running source, unless its URL has one. For Consul it is :TOKEN, and etcd's user needs the role root
    #[arg(long, value_name = "[NAME]:PASSWORD", env = "ALTHING_SOURCE_USER", hide_env_values = true)]
    source_user: Option<Secret>,
}

impl SourceLogin {
    /// Reads the certificates.
    ///
    /// # Errors
    /// A file cannot be read, or the user has no password.
    pub fn credentials(&self, source: &str) -> Result<client::Credentials, Failure> {
        let options = tls::Options {
            trusted_ca_file: self.source_cacert.clone(),
            cert_file: self.source_cert.clone(),
            key_file: self.source_key.clone(),
            protocols: vec!["h2".to_owned()],
            ..tls::Options::default()
        };
        let is_secure =
            client::is_secure(source) || self.source_cacert.is_some() || self.source_cert.is_some();
        let tls = is_secure
            .then(|| tls::Tls::dialing(options))
            .transpose()
            .map_err(|error| Failure::new(types::with_sources(&error)))?;
        let user = self.source_user.as_ref().map(Secret::expose).filter(|user| !user.is_empty());
        let user = user
            .map(|user| {
                user.split_once(':')
                    .ok_or_else(|| Failure::new("--source-user must be NAME:PASSWORD, or :PASSWORD"))
            })
            .transpose()?;
        Ok(client::Credentials {
            tls: tls.map(Into::into),
            user: user.map(|(name, password)| (name.to_owned(), password.to_owned())),
            keyspace: None,
        })
    }
}

/// A destination of backups.
#[derive(Clone, Debug, Args)]
pub struct Location {
    /// The members' --backup-to, which is a directory or s3://BUCKET/PREFIX; or one timeline or backup in it
    location: String,
    #[command(flatten)]
    key_file: KeyFileArg,
}

/// `althing snapshot`.
#[derive(Clone, Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save every keyspace to one file, which etcd reads as its snapshot of `default`; or save one --keyspace
    Save(SaveArgs),
    /// Verify a snapshot file, and show what it holds
    Status {
        /// What `save` has written, a snapshot of etcd, or s3://BUCKET/PREFIX/NAME
        file: PathBuf,
        #[command(flatten)]
        key_file: KeyFileArg,
    },
    /// List the timelines and scheduled backups of a destination, oldest first
    List(Location),
    /// List the flushes, deletions and other mass changes in a continuous archive, or all changes of one key
    Events {
        #[command(flatten)]
        location: Location,
        /// Show who changed this key of --keyspace, and when
        #[arg(long = "of-key", value_name = "KEY")]
        of_key: Option<String>,
        /// Only from this time on: RFC 3339, or as in "2h ago"
        #[arg(long, value_name = "TIME", value_parser = restore::parse_time)]
        since: Option<i64>,
    },
    /// Prove that a destination can be restored: replay its timeline and compare the cluster's digests, or read its newest backup
    Verify {
        #[command(flatten)]
        location: Location,
        /// Check only what the newest moment needs, not the whole window
        #[arg(long)]
        newest: bool,
    },
    /// Restore a snapshot, or a moment of a destination: the whole cluster into an empty one, or one --keyspace into any
    Restore(RestoreArgs),
}

/// Does what is asked of a snapshot.
///
/// # Errors
/// The cluster's refusal, no answer, or a file that cannot be written or is not sound.
pub async fn run_snapshot(client: &Client, command: &SnapshotCommand) -> Outcome {
    match command {
        SnapshotCommand::List(location) => archive::list(client, location).await,
        SnapshotCommand::Events { location, of_key, since } => {
            archive::events(client, location, of_key.as_deref(), *since).await
        }
        SnapshotCommand::Verify { location, newest } => archive::verify(client, location, *newest).await,
        SnapshotCommand::Save(args) => save::run(client, args).await,
        SnapshotCommand::Status { file, key_file } => {
            let downloaded = match file.to_str().filter(|location| destination::is_remote(location)) {
                Some(location) => Some(Destination::download(location).await?),
                None => None,
            };
            migrate::status(
                client,
                downloaded.as_ref().map_or(file.as_path(), |copy| copy.path()),
                key_file.keys()?.as_ref(),
            )
        }
        SnapshotCommand::Restore(args) => restore::run(client, args).await,
    }
}

/// Applies the plan for a running source, imports everything, and says what that was.
///
/// # Errors
/// As for [`migrate::import`], or the key file cannot be read.
pub async fn run(client: &Client, args: &ImportArgs) -> Outcome {
    let CommonArgs {
        skip_plan,
        source,
        follow,
        _fence_source: _,
        log_dir,
        bump_revision,
        is_restore,
        resume_open_work,
        key_file,
        login,
    } = &args.common;
    let source = source.expose();
    if args.replace_copy && !migrate::is_redis_url(source) {
        return Err(Failure::new("--replace-copy works only with a running Redis"));
    }
    let options = migrate::ImportOptions {
        follow: *follow,
        skips_checks: *skip_plan,
        replaces_copy: args.replace_copy,
        more_files: args.more_files.clone(),
        log_dir: log_dir.clone(),
        keys: key_file.keys()?,
        bump_revision: *bump_revision,
        is_restore: *is_restore,
        source_credentials: login.credentials(source)?.into(),
        resumes_open_work: *resume_open_work,
    };
    let checks =
        assess::Options { credentials: options.source_credentials.clone(), ..assess::Options::default() };
    let skips_plan = *skip_plan || !args.more_files.is_empty();
    let baseline = if skips_plan { None } else { assess::prepare(client, source, &checks).await? };
    migrate::import(client, source, &options).await?;
    if let Some(baseline) = baseline {
        baseline.warn_of_changes().await;
    }
    Ok(())
}
