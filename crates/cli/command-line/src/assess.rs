//! The flags of `althing assess` and `althing compare`. The crate `assess` does the work.

use std::time::Duration;

use clap::Args;
use client::Client;
use report::failure::Outcome;
use secret::SecretUrl;

use crate::import::SourceLogin;

const WATCH_SECONDS_MAX: u64 = 24 * 3600;

/// `althing assess`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Exit status: 0 if the source is ready, 3 if it is blocked, 1 if it could not be assessed."
)]
pub struct AssessArgs {
    /// redis://[[USER]:PASSWORD@]HOST[:PORT], the same with zookeeper://, consul:// or memcached://, or HOST:PORT of an etcd; for TLS, add
    /// an `s` to the scheme
    #[arg(value_name = "SOURCE")]
    source: SecretUrl,
    /// Also sample the source's traffic for this long; Redis does more work meanwhile
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::seconds(1..=WATCH_SECONDS_MAX))]
    watch: Option<u64>,
    #[command(flatten)]
    login: SourceLogin,
}

/// `althing compare`.
#[derive(Clone, Debug, Args)]
#[command(
    after_help = "Exit status: 0 if both hold the same data, 3 if they differ, 4 if some keys could not be compared, 1 if a side cannot be read."
)]
pub struct CompareArgs {
    /// redis://[[USER]:PASSWORD@]HOST[:PORT], the same with zookeeper:// or consul://, or HOST:PORT of an etcd; for TLS, add an `s` to the
    /// scheme
    #[arg(value_name = "SOURCE")]
    source: SecretUrl,
    #[command(flatten)]
    login: SourceLogin,
}

/// Examines a running system. Of `client`, only the keyspace's name and the format of output count.
///
/// # Errors
/// As for [`assess::assess`], or a certificate cannot be read.
pub async fn run(client: &Client, args: &AssessArgs) -> Outcome {
    let options = assess::Options {
        credentials: args.login.credentials(args.source.expose())?.into(),
        keyspace: client.keyspace().map(str::to_owned),
        watch: args.watch.map(Duration::from_secs),
    };
    assess::assess(args.source.expose(), &options, client.json).await
}

/// Compares a running system with a keyspace.
///
/// # Errors
/// As for [`assess::compare`], or a certificate cannot be read.
pub async fn compare(client: &Client, args: &CompareArgs) -> Outcome {
    assess::compare(client, args.source.expose(), &args.login.credentials(args.source.expose())?.into()).await
}
