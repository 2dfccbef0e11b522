//! `althing snapshot save`.

use std::path::{Path, PathBuf};

use backup::StoppedMembers;
use backup_files::file::parent;
use clap::Args;
use client::Client;
use encryption::Keyring;
use migrate::FORMATS;
use report::failure::{Failure, Outcome};

use crate::key_file::KeyFileArg;

/// `althing snapshot save`.
#[derive(Clone, Debug, Args)]
pub struct SaveArgs {
    /// The file to write; with --all or --format zookeeper, a new directory
    file: PathBuf,
    /// Write the same backup as a directory, with one file for each keyspace
    #[arg(long)]
    all: bool,
    /// Export one keyspace for that system itself, unencrypted: etcd's snapshot, Redis' RDB file or ZooKeeper's dataDir
    #[arg(long, value_parser = ["etcd", "redis", "zookeeper"], conflicts_with_all = ["all", "data_dir", "encryption_key_file"])]
    format: Option<String>,
    /// Read the data directory of a stopped member, not a running cluster; repeat it for several members
    #[arg(long, value_name = "DIR")]
    data_dir: Vec<PathBuf>,
    #[command(flatten)]
    key_file: KeyFileArg,
    /// Write an unencrypted backup of members that encrypt their data
    #[arg(long, conflicts_with_all = ["encryption_key_file", "data_dir"])]
    plaintext: bool,
}

pub async fn run(client: &Client, args: &SaveArgs) -> Outcome {
    let (path, keys) = (&*args.file, args.key_file.keys()?);
    check_path(path, args.all || args.format.as_deref() == Some("zookeeper"))?;
    match args.format.as_deref() {
        Some("zookeeper") => migrate::export_to_zookeeper(client, path).await,
        Some(model) => backup_files::export(FORMATS, client, path, model).await,
        None if args.data_dir.is_empty() => from_cluster(client, args, keys.as_ref()).await,
        None => from_directories(client, args, keys.as_ref()).await,
    }
}

/// For a command that is about to save a cluster's data with `keys`. `advice` says how to go on.
pub(crate) async fn refuse_plaintext(
    client: &Client,
    keys: Option<&Keyring>,
    advice: &str,
) -> Result<(), Failure> {
    if keys.is_none() && backup_files::is_encrypted(client).await? {
        return Err(
            Failure::new("the cluster encrypts its data, and this would save it unencrypted").next(advice)
        );
    }
    Ok(())
}

async fn from_cluster(client: &Client, args: &SaveArgs, keys: Option<&Keyring>) -> Outcome {
    if args.all {
        backup_files::directory::check_new(client, &args.file)?;
    }
    if !args.plaintext {
        refuse_plaintext(client, keys, "add --encryption-key-file FILE, or --plaintext").await?;
    }
    match client.keyspace() {
        _ if args.all => backup_files::save_all(FORMATS, client, &args.file, keys).await,
        Some(_) => backup_files::save(FORMATS, client, &args.file, keys).await,
        None => backup_files::save_bundle(FORMATS, client, &args.file, keys).await,
    }
}

/// Encrypted directories open only with their key, which then encrypts the backup too.
async fn from_directories(client: &Client, args: &SaveArgs, keys: Option<&Keyring>) -> Outcome {
    let path = &*args.file;
    let members = StoppedMembers::open(&args.data_dir, parent(path), built_in::models(), keys.cloned())?;
    match client.keyspace() {
        _ if args.all => backup_files::directory::save(FORMATS, client, &members, path, keys).await,
        Some(_) => backup_files::save_from(FORMATS, client, &members, path, keys).await,
        None => backup_files::save_bundle_from(FORMATS, client, &members, path, keys).await,
    }
}

/// A verified file is renamed to `path`. That would replace a pipe, or a link such as `/dev/stdout`, and send nothing through it.
fn check_path(path: &Path, is_directory: bool) -> Result<(), Failure> {
    if destination::is_remote(&path.to_string_lossy()) {
        return Err(Failure::new("snapshot save writes only local files")
            .next("members write to S3 with --backup-to"));
    }
    let is_stream = path == Path::new("-") || parent(path) == Path::new("/dev");
    if is_stream || (!is_directory && path.exists() && !path.is_file()) {
        return Err(Failure::new(format_args!("{} is not a regular file", path.display()))
            .next("name a file: a backup is verified before it gets its name, so it cannot go to a pipe"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_regular_file_is_replaced() {
        let existing = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        for path in ["-", "/dev/stdout", "/dev/null", ".", "s3://bucket/backup"] {
            assert!(check_path(Path::new(path), false).is_err(), "{path}");
        }
        for path in ["backup", "./-", "/dev/shm/backup", existing] {
            assert!(check_path(Path::new(path), false).is_ok(), "{path}");
        }
    }
}
