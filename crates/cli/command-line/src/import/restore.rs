//! `althing snapshot restore`: a file or backup as `althing import` takes it, or a moment of a destination.

use std::path::Path;

use backup_files::bundle::Bundle;
use backup_files::directory::is_backup;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use client::Client;
use destination::{Destination, is_remote};
use recovery_core::archive::{Label, Preference, When};
use recovery_core::restore::keyspace::Place;
use report::failure::{Failure, Outcome};
use report::output;
use restore::source::{History, Source, Wanted, fetch};
use restore::target::Scope;
use restore::{Chosen, Options, Prefix, Prepared, restore_directory, restore_keyspace};
use serde_json::json;
use timeline::{Survey, time};

use super::{CommonArgs, ImportArgs, refuse_plaintext};

/// `althing snapshot restore`.
#[derive(Clone, Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    import: CommonArgs,
    /// If SOURCE is a --backup-to: the state at this time, in RFC 3339 or as in "10m ago" [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_label, conflicts_with_all = ["before", "follow"])]
    at: Option<Label>,
    /// The state just before this event of `althing snapshot events`
    #[arg(long, value_name = "EVENT", conflicts_with = "follow")]
    before: Option<String>,
    /// Restore --keyspace as a new keyspace with this name, in which nothing expires
    #[arg(long = "as", value_name = "NAME", conflicts_with_all = ["replace", "follow"])]
    copy: Option<String>,
    /// With --as, open this port for the copy, which otherwise has none
    #[arg(long, value_name = "N", requires = "copy", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Restore --keyspace over what it holds now, which is first saved to a file in this directory
    #[arg(long, conflicts_with = "follow")]
    replace: bool,
    /// Bring back only the missing keys that begin with this; with --replace, also overwrite and delete such keys. For etcd and Redis
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), conflicts_with_all = ["copy", "follow", "drill", "bump_revision", "resume_open_work", "recreate_leased_keys"])]
    prefix: Option<String>,
    /// With --prefix, show the plan and change nothing
    #[arg(long, requires = "prefix")]
    dry_run: bool,
    /// With --replace, also bring back deleted keys whose lease is still alive. This revives locks that were released since
    #[arg(long, requires = "replace")]
    recreate_leased_keys: bool,
    /// If several histories fit, take the one that was written last. That may be a drill's, or another cluster's
    #[arg(long, conflicts_with = "follow")]
    latest_timeline: bool,
    /// Count as a drill even with production's peer URLs and token; with others, a restore does until `althing fork promote`
    #[arg(long, conflicts_with_all = ["follow", "resume_open_work", "copy", "replace"])]
    drill: bool,
}

/// Milliseconds since 1970.
pub fn parse_time(text: &str) -> Result<i64, String> {
    time::parse(text, time::now_ms())
}

fn parse_label(text: &str) -> Result<Label, String> {
    time::parse_label(text, time::now_ms())
}

pub async fn run(
    client: &Client,
    RestoreArgs {
        import,
        at,
        before,
        copy,
        port,
        replace,
        prefix,
        dry_run,
        recreate_leased_keys,
        latest_timeline,
        drill,
    }: &RestoreArgs,
) -> Outcome {
    let (source, keys) = (import.source.expose(), import.key_file.keys()?);
    let when = at.map(When::At).or(before.clone().map(When::Before)).unwrap_or(When::Newest);
    let place = match (copy, replace) {
        (Some(name), _) => Place::Copy(name.clone()),
        (None, true) => Place::Over,
        (None, false) => Place::Own,
    };
    let needs_keyspace = place != Place::Own || prefix.is_some();
    if needs_keyspace && client.keyspace().is_none() {
        return Err(Failure::new("--as, --replace and --prefix restore one keyspace")
            .next("name it with --keyspace, even if it is default"));
    }
    if *drill && client.keyspace().is_some() {
        return Err(Failure::new("--drill restores a whole cluster").next("omit --keyspace"));
    }
    let options = Options {
        is_drill: *drill,
        copy_port: *port,
        resumes_open_work: import.resume_open_work,
        bump_revision: import.bump_revision,
        recreates_leased_keys: *recreate_leased_keys,
        prefix: prefix.clone().map(|text| Prefix { text, is_dry_run: *dry_run }),
        is_first_start: client.is_operator(),
        ..Options::new(migrate::FORMATS, keys.clone())
    };
    if *replace && !dry_run {
        let advice = "--replace first saves what the keyspace holds now: add --encryption-key-file FILE";
        refuse_plaintext(client, keys.as_ref(), advice).await?;
    }
    if when == When::Newest && !import.follow && restore_named(client, source, &place, &options).await? {
        return Ok(());
    }
    if !drill && when == When::Newest && !needs_keyspace && !is_destination(client, source).await? {
        if client.is_operator() {
            return Err(Failure::new("the cluster waits beside its backups, and this source is no backup")
                .next("to import it, first run althing begin-anew"));
        }
        let common = CommonArgs { is_restore: true, ..import.clone() };
        return super::run(client, &ImportArgs { common, more_files: Vec::new(), replace_copy: false }).await;
    }
    let scratch = destination::private_directory(&std::env::temp_dir())?;
    let source = Source { location: source, keys: keys.as_ref(), tls: None };
    let scope = match (client.keyspace(), &place) {
        (None, _) => Scope::WholeCluster,
        (Some(_), Place::Copy(_)) => Scope::Copy,
        (Some(_), Place::Own | Place::Over) => Scope::Part,
    };
    let history = if *latest_timeline {
        History::Preferred(Preference::Latest)
    } else {
        History::OfCluster(client, scope)
    };
    let wanted = Wanted { when: &when, keyspace: client.keyspace(), history, pin: None, discarded: "" };
    let found = fetch(&source, &wanted, &built_in::models(), scratch.path()).await?;
    let fetched = &found.fetched;
    fetched.notes.iter().for_each(output::warning);
    let moment = time::format(fetched.moment_ms);
    match client.json {
        true => output::json(
            &json!({ "source": fetched.location, "moment": moment, "moment_ms": fetched.moment_ms }),
        )?,
        false => output::line(format_args!("restoring {moment} from {}", fetched.location))?,
    };
    let chosen = found.chosen();
    match client.keyspace() {
        Some(name) => restore_keyspace(client, &chosen, (name, &place), &options).await,
        None => Prepared::verify(&chosen, &options)?.restore(client).await,
    }
}

/// Restores a source that is one backup. `false` if it is a destination, or if it is loaded as `althing import` loads it.
async fn restore_named(
    client: &Client,
    source: &str,
    place: &Place,
    options: &Options,
) -> Result<bool, Failure> {
    let (path, keys, keyspace) = (Path::new(source), options.keys.as_ref(), client.keyspace());
    let copy = match Bundle::open(path, keys)? {
        // With only `default` it is a snapshot like any other, which may go into a keyspace of any name.
        Some(bundle) if keyspace.is_none() || !bundle.has_only_default() => Some(bundle.unpack(keyspace)?),
        None if keyspace.is_none() && is_remote(source) && !is_destination(client, source).await? => {
            Some(Destination::download(source).await?)
        }
        _ => None,
    };
    let chosen = Chosen::copy_of(source, copy.as_ref().map_or(path, |copy| copy.path()));
    let is_directory = copy.is_some() || is_backup(path);
    let is_snapshot = || -> Result<bool, Failure> {
        let is_etcd = options.formats.of_file(path, keys)?.model() == Some(keyspaces::ETCD);
        Ok(path.is_file() && is_etcd && !migrate::is_zookeeper_source(path))
    };
    let restored = match keyspace {
        Some(name)
            if is_directory || (path.is_file() && (*place != Place::Own || options.prefix.is_some())) =>
        {
            restore_keyspace(client, &chosen, (name, place), options).await
        }
        None if is_directory => restore_directory(client, &chosen, options).await,
        None if is_snapshot()? => migrate::restore_snapshot(client, path, options).await,
        _ => return Ok(false),
    };
    restored.map(|()| true)
}

/// Whether `source` holds timelines or backups, or is a timeline.
async fn is_destination(client: &Client, source: &str) -> Result<bool, Failure> {
    if !is_remote(source) && !Path::new(source).is_dir() {
        return Ok(false);
    }
    let (destination, name) = Survey::split(source);
    let is_backup = |name: &str| destination::time_of(name).is_some();
    if let Some(name) = name {
        return Ok(!is_backup(name) || client.keyspace().is_some());
    }
    let names = Destination::open(destination)?.directories().await?;
    Ok(names.iter().any(|name| Survey::split(name).1.is_some()))
}
