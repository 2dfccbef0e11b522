//! Carries out the steps that restore one keyspace into a cluster that is in use.

use std::path::Path;
use std::time::SystemTime;

use api_types::backup::manifest::{Entry, Manifest, RESTORE_KEYSPACE_PATH, Replacement};
use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceInfo, KeyspaceList, PATH};
use backup_files::directory;
use backup_files::format::{Restore, Verified};
use client::Client;
use futures_util::future::LocalBoxFuture;
use keyspaces::{DEFAULT, EVENTUAL, SYSTEM};
use recovery_core::restore::Bump;
use recovery_core::restore::keyspace::{Keyspace, Method, Place, Refusal, Step, plan, staging_name};
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::Value;

use crate::{Chosen, Options, bump_of, catalog, ports, prefix, version, warn_of_cut_off};

struct Driver<'a> {
    cluster: Client,
    manifest: Manifest,
    /// The keyspace as it is to be.
    entry: Entry,
    file: Verified,
    /// The keyspace of the backup's name, as it is now.
    present: Option<&'a KeyspaceInfo>,
    bump: Bump,
    options: &'a Options,
    /// The file in the current directory that has the earlier state, once it is written.
    saved: Option<String>,
    /// A copy, once it has the port of [`Options::copy_port`].
    opened: Option<KeyspaceInfo>,
}

/// Restores the keyspace `name`, or those of its keys that [`Options::prefix`] names.
///
/// # Errors
/// The backup lacks it or is damaged, the place is taken, or the cluster refuses something; or what was restored is partial.
pub fn restore_keyspace<'a>(
    client: &'a Client,
    chosen: &'a Chosen<'_>,
    (name, place): (&'a str, &'a Place),
    options: &'a Options,
) -> LocalBoxFuture<'a, Outcome> {
    if let Some(prefix) = &options.prefix {
        return prefix::restore(client, chosen, (name, place), prefix, options);
    }
    Box::pin(async move {
        let cluster = client.in_keyspace(DEFAULT).with_timeout(CHANGE_TIMEOUT);
        let existing = cluster.api_get::<KeyspaceList>(PATH).await?.keyspaces;
        let present = existing.iter().find(|keyspace| keyspace.name == name);
        let (manifest, (mut entry, mut file)) = read(chosen, name, present, options)?;
        let steps = steps(&entry, &file, place, &existing)?;
        let mut bump = bump_of(chosen.bumps(options));
        if let Place::Copy(other) = place {
            entry.name.clone_from(other);
            file.keep_forever();
            bump = Bump::given(options.bump_revision.unwrap_or(0));
        }
        if entry.name == SYSTEM {
            version::check_system_fits(&cluster, &manifest).await?;
        }
        let mut driver =
            Driver { cluster, manifest, entry, file, present, bump, options, saved: None, opened: None };
        for step in steps {
            driver.carry_out(step).await.inspect_err(|_| driver.warn_if_begun())?;
        }
        let Driver { cluster, entry, file, opened, .. } = driver;
        warn_of_cut_off(client, &entry.name).await;
        file.report_data(client, &format!("restored {}", entry.name), Some(&entry.name))?;
        match (place, present) {
            (Place::Copy(_), _) => opened.map_or(Ok(()), |copy| client::ports::report(client, &copy))?,
            // The data goes back in time. Where clients reach it does not.
            (Place::Over, Some(found)) => ports::reopen(&cluster, name, &found.options, options).await?,
            _ => ports::reopen(&cluster, name, &entry.options, options).await?,
        }
        directory::conclude(client, "the keyspace was restored, but is partial", &entry.named_gaps())
    })
}

impl Driver<'_> {
    async fn carry_out(&mut self, step: Step) -> Result<(), Failure> {
        let client = self.cluster.in_keyspace(&self.entry.name);
        match step {
            Step::CheckEmpty => self.file.check_target(&client).await.map_err(|failure| {
                Failure::new(failure.what())
                    .next("--as OTHER restores a copy beside it, and --replace over it")
            }),
            Step::Save => {
                self.saved = Some(save_present(&client, &self.entry, self.options).await?);
                Ok(())
            }
            Step::DeleteLeftover(name) => {
                output::warning(format_args!(
                    "deleting the keyspace {name}, which an earlier --replace has left"
                ));
                catalog::delete(&self.cluster, &name).await
            }
            Step::HideSystem => catalog::hide_system(&self.cluster).await,
            Step::Create => self.create(&self.entry.clone(), self.bump).await,
            Step::Fill => self.fill(&self.entry, self.bump).await,
            Step::Replace(method) => self.replace(&client, method).await,
            Step::ReleaseSystem => {
                catalog::record_fork(&self.cluster, &self.manifest, true, self.options).await
            }
        }
    }

    /// The keyspace itself says how far it has come, so nothing is estimated: only `--bump-revision` is added.
    async fn replace(&mut self, client: &Client, method: Method) -> Result<(), Failure> {
        let found = self.present.expect("only a keyspace that exists is replaced");
        let bump = self.options.bump_revision.unwrap_or(0);
        // The data goes back in time. Where it is placed does not.
        let mut entry =
            Entry { replicas: found.replicas, leader_zone: found.leader_zone.clone(), ..self.entry.clone() };
        // An older backup must not open the ports again.
        if let Some(value) = found.options.get(catalog::AUTH_OPTION) {
            entry.options.insert(catalog::AUTH_OPTION.to_owned(), value.clone());
        }
        match method {
            Method::Overwrite => {
                if bump > 0 {
                    output::warning("--bump-revision has no effect here: the keyspace's own revisions go on");
                }
                catalog::in_place(&self.file)?.replace(client, self.options.recreates_leased_keys).await
            }
            Method::Recreate => {
                catalog::delete(&self.cluster, &entry.name).await?;
                self.create(&entry, Bump::given(bump)).await
            }
            Method::Exchange => {
                let name = staging_name(&entry.name, rand::random());
                let staged = Entry { name, shards: found.groups.len() as u32, ..entry };
                let bump = Bump::given(bump.saturating_add(self.file.succeed(client).await?));
                self.create(&staged, bump).await?;
                self.exchange(&staged.name).await
            }
        }
    }

    async fn exchange(&self, staged: &str) -> Result<(), Failure> {
        let path = format!("{RESTORE_KEYSPACE_PATH}{}", self.entry.name);
        let replacement = Replacement { with: staged.to_owned() };
        let exchanged = self.cluster.api_send::<Value>(http::Method::PUT, &path, &replacement).await;
        if exchanged.is_err() {
            catalog::delete(&self.cluster, staged).await.ok(); // the first error says more
        }
        for member in exchanged?["unconfirmed"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            output::warning(format_args!(
                "member {member} has not confirmed the replacement; writes that it acknowledges until it does may be lost"
            ));
        }
        Ok(())
    }

    /// A keyspace that this has created and cannot fill is deleted again.
    async fn create(&mut self, entry: &Entry, bump: Bump) -> Result<(), Failure> {
        catalog::check_placement(&self.cluster, entry).await?;
        let is_new = catalog::create(&self.cluster, entry, &self.file).await?;
        let filled = async {
            // Before the data, so that a port in use is refused at once.
            if let Some(number) = self.options.copy_port {
                self.opened = Some(ports::open_for_copy(&self.cluster, entry, number).await?);
            }
            self.fill(entry, bump).await
        };
        let filled = filled.await;
        if filled.is_err() && is_new && catalog::delete(&self.cluster, &entry.name).await.is_err() {
            output::warning(format_args!("the keyspace {} holds only a part of its data", entry.name));
        }
        filled
    }

    async fn fill(&self, entry: &Entry, bump: Bump) -> Result<(), Failure> {
        catalog::add_auth_option(&self.cluster, entry).await?;
        let (client, how) = (self.cluster.in_keyspace(&entry.name), Restore { resumes: false, bump });
        self.file.restore(&client, how).await?;
        self.file.finish(&client, how).await
    }

    fn warn_if_begun(&self) {
        if let Some(saved) = &self.saved {
            output::warning(format_args!(
                "the restore is not finished: run it again. {saved} has the earlier state"
            ));
        }
    }
}

fn steps(
    entry: &Entry,
    file: &Verified,
    place: &Place,
    existing: &[KeyspaceInfo],
) -> Result<Vec<Step>, Failure> {
    let method = match file.in_place() {
        Some(_) => Method::Overwrite,
        None if entry.model == EVENTUAL || keyspaces::is_memory_only(&entry.options) => Method::Recreate,
        None => Method::Exchange,
    };
    let existing: Vec<_> = existing.iter().map(|it| Keyspace { name: &it.name, model: &it.model }).collect();
    plan(Keyspace { name: &entry.name, model: &entry.model }, method, place, &existing).map_err(|refusal| {
        Failure::new(&refusal).next(match refusal {
            Refusal::Taken(_) => "give --as a new name",
            Refusal::OtherModel { .. } => "restore it under another name, with --as",
        })
    })
}

/// Saves the client's keyspace to a new file in the current directory, and returns that file's name.
pub(crate) async fn save_present(
    client: &Client,
    entry: &Entry,
    options: &Options,
) -> Result<String, Failure> {
    let Options { formats, keys, .. } = options;
    let name =
        format!("replaced-{}-{}", destination::new_name(SystemTime::now()), destination::file_name(entry)?);
    backup_files::save(*formats, client, Path::new(&name), keys.as_ref()).await.map_err(unsaved)?;
    Ok(name)
}

/// A partial file ends with the exit code of a partial restore, and here nothing was restored.
fn unsaved(failure: Failure) -> Failure {
    Failure::new(format_args!(
        "nothing was replaced, because the present state cannot be saved whole: {}",
        failure.what()
    ))
    .next(failure.advice().unwrap_or("restore it under another name, with --as"))
}

/// A file by itself does not say how its keyspace was created, so that is taken from the `present` one.
pub(crate) fn read(
    chosen: &Chosen<'_>,
    name: &str,
    present: Option<&KeyspaceInfo>,
    options: &Options,
) -> Result<(Manifest, (Entry, Verified)), Failure> {
    let (path, keys) = (chosen.directory, options.keys.as_ref());
    if !path.is_file() {
        let (manifest, mut files) = chosen.read(Some(name), options)?;
        let found = files.pop().map(|file| (manifest, file));
        return found.ok_or_else(|| Failure::new(format_args!("{} has no keyspace {name:?}", chosen.origin)));
    }
    let file = options.formats.of_file(path, keys)?.read(path, keys)?;
    let Some(KeyspaceInfo { consensus, groups, replicas, leader_zone, options, .. }) =
        present.filter(|it| it.model == file.model())
    else {
        return Err(Failure::new(format_args!(
            "there is no keyspace {name:?} with the model {}",
            file.model()
        )));
    };
    let entry = Entry {
        name: name.to_owned(),
        model: file.model().to_owned(),
        consensus: consensus.clone(),
        shards: groups.len() as u32,
        replicas: *replicas,
        leader_zone: leader_zone.clone(),
        options: options.clone(),
        ..Entry::default()
    };
    Ok((Manifest::default(), (entry, file)))
}
