//! `--restore-from`: a new cluster starts with a moment of a destination.
//!
//! ```text
//!   empty data directory ──▶ runs without client ports ──▶ the first member restores ──▶ each restarts, and serves
//! ```
//!
//! A directory in the data directory [marks](super::first_start) a member that waits for the restore.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use client::Client;
use config::Config;
use config::settings::Settings;
use config::url::{Address, Url};
use etcd_machine::{AuthChange, AuthTable, Caller, Command};
use member::Context;
use recovery_core::archive::{Label, Preference, When};
use recovery_core::restore::source::Pin;
use report::failure::Failure;
use restore::source::{History, Moment, Source, Wanted};
use restore::{Options, Prepared};
use serving::client_port::ListenerKind;
use timeline::{Survey, time};

use super::first_start::{is_founding, mark};

const MARKER: &str = "restoring";
/// In that directory: the time of `--restore-at`. An age such as "10m ago" must mean the same after an interruption.
const TIME_FILE: &str = "time";
/// As `--restore-discard`, it turns off the check for settings that are left over.
const DISCARD_ALL: &str = "all";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);

/// A restore that this member waits for.
#[derive(Clone)]
pub struct Restore {
    source: String,
    /// `--restore-at`, as it is written.
    at_text: String,
    at: Option<Label>,
    preference: Preference,
    /// `--restore-discard`.
    discarded: String,
    resumes_open_work: bool,
    is_drill: bool,
    directory: PathBuf,
}

impl Restore {
    /// `None` for a member that has data, or joins a cluster. Writes nothing.
    pub fn find(settings: &Settings, config: &Config) -> Result<Option<Restore>, Failure> {
        let (source, at) = (settings.text("restore-from").trim(), settings.text("restore-at").trim());
        let takes_latest = settings.is_on("restore-latest-timeline")?;
        if source.is_empty() && (takes_latest || !at.is_empty()) {
            let flag = settings.cite(if takes_latest { "restore-latest-timeline" } else { "restore-at" });
            return Err(
                Failure::new(format_args!("{flag} needs something to restore")).next("--restore-from=DIR")
            );
        }
        let is_drill = settings.is_on("restore-drill")?;
        if is_drill && settings.is_on("restore-resume-open-work")? {
            return Err(Failure::new("a drill must not resume open work, which belongs to production")
                .next(format_args!("remove {}", settings.cite("restore-resume-open-work"))));
        }
        let discarded = settings.text("restore-discard").trim();
        if !matches!(discarded, "" | DISCARD_ALL) && Survey::split(discarded).1.is_none() {
            let flag = settings.cite("restore-discard");
            return Err(Failure::new(format_args!("{flag} names neither a timeline nor a backup"))
                .next("`althing snapshot list` shows their names"));
        }
        let invalid = |why| Failure::new(format_args!("{}: {why}", settings.cite("restore-at")));
        let label =
            (!at.is_empty()).then(|| time::parse_label(at, time::now_ms())).transpose().map_err(invalid)?;
        let directory = config.data_dir.join(MARKER);
        if source.is_empty() && directory.exists() {
            return Err(Failure::new(
                "this member was started with --restore-from, and that restore has not finished",
            )
            .next("give the flag again, or delete the data directories of all members"));
        }
        if source.is_empty() || !(directory.exists() || is_founding(config)) {
            return Ok(None);
        }
        let preference = if takes_latest { Preference::Latest } else { Preference::Unique };
        Ok(Some(Restore {
            source: source.to_owned(),
            at_text: at.to_owned(),
            at: label,
            preference,
            discarded: discarded.to_owned(),
            resumes_open_work: settings.is_on("restore-resume-open-work")?,
            is_drill,
            directory,
        }))
    }

    /// Marks the data directory, and gives `config` the socket through which the data is written.
    pub fn begin(&mut self, config: &mut Config) -> Result<(), Failure> {
        mark(&self.directory)?;
        let file = self.directory.join(TIME_FILE);
        let at = self.at.map(|label| first_reading(&file, &self.at_text, label)).transpose();
        self.at =
            at.map_err(|error| Failure::new(format_args!("cannot create {}: {error}", file.display())))?;
        let socket = Url { is_secure: false, address: Address::Unix(self.socket()) };
        config.listen_client.push((socket, ListenerKind::Everything));
        config.awaits = Some("--restore-from has not finished");
        tracing::info!(source = self.source, "clients are served once the cluster is restored");
        Ok(())
    }

    /// Refuses a directory that this member will have to read, and that does not exist.
    pub fn check_source(&self, config: &Config) -> Result<(), Failure> {
        let (location, _) = Survey::split(&self.source);
        if !is_restorer(config) || destination::is_remote(location) {
            return Ok(());
        }
        let listed = fs::read_dir(location).map(drop);
        listed.map_err(|error| Failure::new(format_args!("--restore-from: cannot read {location}: {error}")))
    }

    /// What marks the data directory.
    pub fn marker(&self) -> &Path {
        &self.directory
    }

    /// Returns once the cluster has its data.
    pub async fn finish(&self, context: &Context) -> Result<(), Failure> {
        if is_restorer(&context.config) {
            // The client's futures stay on one thread.
            let ((sender, outcome), pending, context) =
                (tokio::sync::oneshot::channel(), self.clone(), context.clone());
            std::thread::spawn(move || {
                let local = tokio::task::LocalSet::new();
                sender
                    .send(
                        client::runtime()
                            .and_then(|runtime| local.block_on(&runtime, pending.restore(&context))),
                    )
                    .ok(); // it may be stopping
            });
            outcome.await.map_err(Failure::new)??;
        }
        while is_restored(context).await != Some(true) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn restore(&self, context: &Context) -> Result<(), Failure> {
        let (keys, scratch) = (context.config.encryption.clone(), self.directory.join("moment"));
        let options = Options {
            is_first_start: true,
            resumes_open_work: self.resumes_open_work,
            is_drill: self.is_drill,
            ..Options::new(migrate::FORMATS, keys)
        };
        let mut fetched: Option<Moment> = None;
        loop {
            match (is_restored(context).await, &fetched) {
                (Some(true), _) if remove_temporary_users(context).await.is_some() => return Ok(()),
                (None | Some(true), _) => tokio::time::sleep(POLL_INTERVAL).await,
                (Some(false), None) => {
                    let found = self.fetch(&context.config, &scratch).await?;
                    archive::record_restore(&context.keyspaces, &found.fetched.ancestry).await;
                    fetched = Some(found);
                }
                (Some(false), Some(fetched)) => {
                    unlock(context).await;
                    let chosen = fetched.chosen();
                    let client = Client::to(&[format!("unix://{}", self.socket())]);
                    if let Err(failure) = Prepared::verify(&chosen, &options)?.restore(&client).await {
                        tracing::error!("--restore-from: {failure}");
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                }
            }
        }
    }

    async fn fetch(&self, config: &Config, scratch: &Path) -> Result<Moment, Failure> {
        fs::remove_dir_all(scratch).ok(); // an earlier start may have left it
        fs::create_dir(scratch).map_err(Failure::new)?;
        let when = self.at.map_or(When::Newest, When::At);
        let history = History::Preferred(self.preference.clone());
        let wanted =
            Wanted { when: &when, keyspace: None, history, pin: self.pin(), discarded: &self.discarded };
        // The operator has named the location, so it needs no `--allow-outbound`.
        let source = Source {
            location: &self.source,
            keys: config.encryption.as_ref(),
            tls: Some(&config.outbound_tls),
        };
        let fetched = restore::source::fetch(&source, &wanted, &built_in::models(), scratch).await?;
        let found = &fetched.fetched;
        found.notes.iter().for_each(|note| tracing::warn!("{note}"));
        let moment = time::format(found.moment_ms);
        // A member has no exit code with which to say that it serves another moment.
        if let Some(gap) = found.gaps.first().filter(|_| self.at.is_some()) {
            return Err(Failure::new(format_args!("{} lacks a part of the moment that --restore-at names: {gap}", found.location))
                .next(format_args!("choose a time outside the gaps that `althing snapshot list` shows; the last moment before yours is {moment}")));
        }
        tracing::info!(source = found.location, moment, "restoring the cluster");
        Ok(fetched)
    }

    fn pin(&self) -> Option<Pin> {
        match self.at {
            _ if self.discarded == DISCARD_ALL => None,
            Some(_) if self.at_text.contains("ago") => Some(Pin::Age),
            Some(label) => Some(Pin::Time(label)),
            None => Survey::split(&self.source).1.map(|_| Pin::Name),
        }
    }

    fn socket(&self) -> String {
        self.directory.join("socket").display().to_string()
    }
}

/// For a member that has `--restore-from`, and has started before. A restore leaves traces, so a cluster with none had its first start
/// without the setting. It would serve as an empty cluster, although its operator expects the data.
pub(super) async fn refuse_if_unused(context: &Context) -> Result<(), Failure> {
    let default = context.keyspaces.default_store();
    let is_unused = || {
        let reader = default.reader();
        let has_keys = reader.revision().map_err(Failure::new)? > 1;
        let has_users = reader.auth_status().revision > 1;
        Ok::<_, Failure>(!has_keys && !has_users && context.keyspaces.catalog().keyspaces().is_empty())
    };
    // An ordinary restart ends here, and waits for no quorum.
    if !is_unused()? {
        return Ok(());
    }
    // This member may have been down for all writes.
    while default.read_barrier(TIMEOUT).await.is_err() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if !is_unused()? {
        return Ok(());
    }
    Err(Failure::new("the cluster is empty, and --restore-from cannot act, because its first start was without that setting")
        .next("to restore, empty the data directories of all members; to serve without the data, remove the setting"))
}

/// The member whose name sorts first does the work.
fn is_restorer(config: &Config) -> bool {
    config.members.all.keys().next() == Some(&config.members.name)
}

/// What `text` meant when this member first read it. `label` is what it means now.
fn first_reading(path: &Path, text: &str, label: Label) -> std::io::Result<Label> {
    let stored = match fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let earlier = stored.split_once('\n').filter(|(_, earlier_text)| *earlier_text == text);
    match earlier.and_then(|(label, _)| time::parse_label(label, 0).ok()) {
        Some(earlier) => Ok(earlier),
        None => fs::write(path, format!("{}\n{text}", time::format_label(label))).map(|()| label),
    }
}

/// A restore creates its role before it writes anything, and deletes it at its end. `None` without a quorum.
async fn is_restored(context: &Context) -> Option<bool> {
    let default = context.keyspaces.default_store();
    default.read_barrier(TIMEOUT).await.ok()?;
    let reader = default.reader().by(Caller::Server);
    let has_keyspaces =
        context.keyspaces.catalog().keyspaces().iter().any(|keyspace| keyspace.name != keyspaces::SYSTEM);
    let is_used = has_keyspaces || reader.auth_status().revision > 1 || reader.revision().ok()? > 1;
    Some(is_used && reader.role(AuthTable::RESTORE_ROLE).ok()?.is_none())
}

/// A restore that is interrupted at its very end leaves its user behind. `None` without a quorum.
pub(super) async fn remove_temporary_users(context: &Context) -> Option<()> {
    let default = context.keyspaces.default_store();
    for (name, _) in default.reader().by(Caller::Server).users().ok()? {
        if name.starts_with(restore::USER_PREFIX) {
            default
                .propose(Command::Auth(AuthChange::UserDelete { name }).by(Caller::Server), TIMEOUT)
                .await
                .ok()?;
        }
    }
    Some(())
}

/// An earlier attempt may have turned authentication on, with a password that is gone. The next one turns it on again.
async fn unlock(context: &Context) {
    let default = context.keyspaces.default_store();
    if default.reader().auth_status().enabled {
        default.propose(Command::Auth(AuthChange::Disable).by(Caller::Server), TIMEOUT).await.ok(); // or the attempt fails, and is repeated
    }
}
