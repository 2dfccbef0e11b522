//! Carries out the steps of a [`ClusterRestore`].

use api_types::backup::manifest::{Entry, Manifest};
use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceInfo, KeyspaceList, PATH};
use backup_files::format::{Auth, Restore, Verified};
use client::Client;
use destination::FileFormat;
use futures_util::future::LocalBoxFuture;
use keyspaces::{DEFAULT, SYSTEM};
use recovery_core::restore::Bumps;
use recovery_core::restore::cluster::{ClusterRestore, Kind, Refusal, Saved, Step};
use report::failure::Failure;
use report::output;

use crate::session::Session;
use crate::{Options, bump_of, catalog, ports, version};

struct Driver<'a> {
    core: ClusterRestore,
    manifest: Option<&'a Manifest>,
    session: Session,
    backup: &'a [(Entry, Verified)],
    existing: Vec<KeyspaceInfo>,
    auth: &'a Auth,
    options: &'a Options,
}

/// Restores verified files into a new cluster, or resumes that. `fingerprint` tells this backup from others. Without a `manifest` it is
/// an import, and records no fork.
///
/// # Errors
/// The cluster is not empty, or it refuses something.
pub fn restore_files<'a>(
    client: &'a Client,
    (manifest, backup): (Option<&'a Manifest>, &'a [(Entry, Verified)]),
    fingerprint: &'a str,
    bumps: Bumps,
    options: &'a Options,
) -> LocalBoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let session = Session::find(client).await?;
        if let Some(manifest) = manifest.filter(|_| has_system(backup)) {
            version::check_system_fits(client, manifest).await?;
        }
        let existing = match backup {
            [(only, _)] if only.name == DEFAULT => Vec::new(),
            _ => client.api_get::<KeyspaceList>(PATH).await?.keyspaces,
        };
        let keyspaces = backup.iter().map(|(entry, _)| saved(entry, &existing)).collect();
        let core =
            ClusterRestore::new(keyspaces, fingerprint, bumps, session.found.clone()).map_err(refused)?;
        let auth = backup.iter().find(|(entry, _)| entry.name == DEFAULT).and_then(|(_, file)| file.auth());
        let no_users = Auth::default();
        let mut driver =
            Driver { core, manifest, session, backup, existing, auth: auth.unwrap_or(&no_users), options };
        while let Some(step) = driver.core.next_step() {
            driver.carry_out(&step).await.map_err(|failure| driver.explain(&step, failure))?;
        }
        Ok(())
    })
}

impl Driver<'_> {
    async fn carry_out(&mut self, step: &Step) -> Result<(), Failure> {
        let backup = self.backup;
        let (entry, file) = (|at: usize| &backup[at].0, |at: usize| &backup[at].1);
        let cluster = self.session.client.with_timeout(CHANGE_TIMEOUT);
        let client_of = |at: usize| match &*entry(at).name {
            DEFAULT => cluster.clone(),
            name => cluster.in_keyspace(name),
        };
        match *step {
            Step::CheckEmpty(at) => match self.existing.iter().find(|it| it.name == entry(at).name) {
                Some(found) => catalog::check_target(&cluster, entry(at), file(at), found).await,
                None => file(at).check_target(&cluster).await,
            },
            Step::CheckPlacement(at) => catalog::check_placement(&cluster, entry(at)).await,
            Step::Record(ref record) => self.session.record(record).await,
            Step::Lock => self.session.lock(self.auth).await,
            Step::Create(at) => {
                if catalog::create(&cluster, entry(at), file(at)).await? {
                    self.core.handle_created(at);
                }
                Ok(())
            }
            Step::HideSystem => catalog::hide_system(&cluster).await,
            Step::AddOptions(at) => catalog::add_options(&cluster, entry(at)).await,
            Step::Fill(at) => {
                catalog::add_auth_option(&cluster, entry(at)).await?;
                file(at).restore(&client_of(at), self.how()).await
            }
            Step::Adopt(at) => {
                catalog::in_place(file(at))?.adopt(&client_of(at), bump_of(self.core.bumps())).await
            }
            Step::Finish(at) => file(at).finish(&client_of(at), self.how()).await,
            Step::RecordFork => {
                let Some(manifest) = self.manifest else { return Ok(()) };
                catalog::record_fork(&cluster, manifest, has_system(backup), self.options).await
            }
            Step::AdmitUsers => {
                // Last, so that no client sees half of the data; and within this step, so that a resumed restore opens them too.
                for (entry, _) in backup {
                    ports::reopen(&cluster, &entry.name, &entry.options, self.options).await?;
                }
                self.session.finish(self.auth).await
            }
        }
    }

    fn how(&self) -> Restore {
        Restore { resumes: self.core.resumes(), bump: bump_of(self.core.bumps()) }
    }

    fn explain(&self, step: &Step, failure: Failure) -> Failure {
        if self.core.has_written() {
            let login = if self.auth.is_enabled { ", with --user root" } else { "" };
            output::warning(format_args!(
                "the restore is not finished; to resume it, run this command again{login}"
            ));
        }
        // A refused placement names its keyspace itself.
        match step.keyspace().filter(|_| !matches!(step, Step::CheckPlacement(_))) {
            Some(at) => of_keyspace(&self.backup[at].0, &failure),
            None => failure,
        }
    }
}

fn has_system(backup: &[(Entry, Verified)]) -> bool {
    backup.iter().any(|(entry, _)| entry.name == SYSTEM)
}

fn saved(entry: &Entry, existing: &[KeyspaceInfo]) -> Saved {
    let kind = match &*entry.name {
        DEFAULT => Kind::Default,
        SYSTEM => Kind::System,
        _ if FileFormat::of(&entry.model) == FileFormat::Znodes => Kind::Zookeeper,
        _ if keyspaces::is_memory_only(&entry.options) => Kind::MemoryOnly,
        _ => Kind::Other,
    };
    let exists = kind == Kind::Default || existing.iter().any(|keyspace| keyspace.name == entry.name);
    Saved { name: entry.name.clone(), kind, exists }
}

fn refused(refusal: Refusal) -> Failure {
    Failure::new(refusal).next(match refusal {
        Refusal::OtherRestore => "repeat that command, or restore into a new cluster",
        Refusal::NoUsers => "turn authentication on first, or restore its files one by one with --keyspace",
    })
}

fn of_keyspace(entry: &Entry, failure: &Failure) -> Failure {
    let named = Failure::new(format_args!("keyspace {}: {}", entry.name, failure.what()));
    failure.advice().into_iter().fold(named, Failure::next)
}
