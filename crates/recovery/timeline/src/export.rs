//! Turns a moment into a backup directory, which `restore` loads like any other. No cluster is touched meanwhile.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_types::backup::manifest::{Entry, Manifest};
use bytes::Bytes;
use encryption::{FileReader, FileWriter};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use keyspaces::export::{Chunks, Export, Request, Shards};
use keyspaces::history::Capture;
use keyspaces::{Catalog, DEFAULT, Keyspace, Model, SYSTEM};
use recovery_core::archive::index::Copied;
use recovery_core::archive::{Ancestry, Choice, FileName, Moment, When};
use tokio::sync::{Mutex, OnceCell};
use types::with_sources;

use crate::replay::{Shard, failed};
use crate::{Error, Replayer, Survey, time};

const SPOOL_CHUNK_BYTES: u64 = 1 << 20;

/// A backup directory, and where it came from.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// The directory.
    pub directory: PathBuf,
    /// The timeline or backup.
    pub location: String,
    /// The moment that it holds.
    pub moment_ms: i64,
    /// What the operator should know about it.
    pub notes: Vec<String>,
    /// What it lacks of the moment that was asked for.
    pub gaps: Vec<String>,
    /// What a cluster that is started from it should record.
    pub ancestry: Ancestry,
}

/// The shards of one keyspace at a moment. Only one of them is replayed at a time.
struct ReplayedShards<'a> {
    replayer: &'a Replayer,
    moment: &'a Moment,
    catalog: &'a Catalog,
    keyspace: Option<&'a Keyspace>,
    decisions: &'a OnceCell<Vec<Bytes>>,
    /// Where the parts of several shards wait for each other.
    directory: &'a Path,
    /// The replay of a sole shard, which its part is read from.
    sole: Mutex<Option<Shard>>,
    /// An exporter takes an unreadable shard for a gap. Damage must end the restore instead.
    failure: Mutex<Option<Error>>,
}

/// Provides a moment of a timeline or a backup, for one keyspace or all. `scratch` is an empty directory that must outlive the result.
///
/// # Errors
/// The moment is not there, a file is missing or damaged, a key is wrong, or `scratch` cannot be written.
pub fn fetch<'a>(
    survey: &'a Survey,
    Choice { holding, until_ms }: Choice<'a>,
    (when, keyspace): (&'a When, Option<&'a str>),
    models: &'a [Arc<dyn Model>],
    scratch: &'a Path,
) -> BoxFuture<'a, Result<Fetched, Error>> {
    Box::pin(async move {
        let (location, directory) = (survey.location_of(holding), scratch.join("backup"));
        std::fs::create_dir(&directory).map_err(|error| unwritable(&directory, error))?;
        let Some(head) = holding.head() else {
            let directory = survey.destination().fetch(&holding.name, keyspace, &directory).await?;
            let manifest = survey.backup(holding).and_then(|stored| stored.manifest.as_ref());
            let gaps = manifest.map(Manifest::gaps).unwrap_or_default();
            let moment_ms = holding.end_ms();
            return Ok(Fetched {
                directory,
                location,
                moment_ms,
                notes: Vec::new(),
                gaps,
                ancestry: Ancestry::restored_from(holding, None),
            });
        };
        let replayer =
            Replayer::new(survey.timeline(holding), head.index.clone(), models, scratch.to_owned());
        let replayer = replayer.until(until_ms).showing_progress();
        let mut notes = Vec::new();
        if head.is_rebuilt {
            notes.push(format!(
                "the index of {location} is lost or damaged, and was rebuilt from its newest segment"
            ));
        }
        let exported = async {
            let (moment, catalog) = replayer.moment(when, keyspace).await?;
            let manifest = replayer.export(&moment, &catalog, keyspace, &directory, &mut notes).await?;
            Ok((moment, manifest))
        };
        let (moment, manifest) = match exported.await {
            Ok(exported) => exported,
            Err(error) => return Err(replayer.with_nearest(error, keyspace).await),
        };
        notes.extend(
            replayer.damage().into_iter().map(|damage| format!("{damage}; this moment does not need it")),
        );
        let ancestry = Ancestry::restored_from(holding, Some(&moment));
        Ok(Fetched { directory, location, moment_ms: moment.wall_ms, notes, gaps: manifest.gaps(), ancestry })
    })
}

impl Replayer {
    /// If `error` is about damage, adds the nearest moments that can be restored.
    async fn with_nearest(&self, mut error: Error, keyspace: Option<&str>) -> Error {
        if let Error::Unreachable { time_ms, nearest, .. } = &mut error {
            let (time_ms, keyspace) = (*time_ms, keyspace.map(str::to_owned));
            let found =
                self.with_reader(move |reader, files| reader.nearest(files, time_ms, keyspace.as_deref()));
            *nearest = found.await.ok().map(Box::new); // the damage says more than a failure of this search
        }
        error
    }

    /// Writes the backup, and adds to the `notes` for the operator.
    async fn export(
        &self,
        moment: &Moment,
        catalog: &Catalog,
        only: Option<&str>,
        directory: &Path,
        notes: &mut Vec<String>,
    ) -> Result<Manifest, Error> {
        let mut manifest = destination::manifest_of(catalog, self.index.consensus.clone(), Vec::new());
        manifest.keyspaces.retain(|entry| only.is_none_or(|name| name == entry.name));
        manifest.moment_ms = Some(moment.wall_ms);
        manifest.history = crate::survey::history_of(&self.index);
        manifest.cluster_id.clone_from(&self.index.cluster_id);
        let decisions = OnceCell::new();
        for entry in &mut manifest.keyspaces {
            let (keyspace, path) =
                (catalog.keyspace(&entry.name), directory.join(destination::file_name(entry)?));
            let saved = match keyspace.and_then(|keyspace| self.index.copied.get(&identity(keyspace))) {
                Some(copied) => self.save_copy(moment, copied, &path, notes).await?,
                None => {
                    let (sole, failure) = Default::default();
                    let decisions = &decisions;
                    let shards = ReplayedShards {
                        replayer: self,
                        moment,
                        catalog,
                        keyspace,
                        decisions,
                        directory,
                        sole,
                        failure,
                    };
                    let saved = shards.save(entry, &path).await?;
                    // Only the replayed state knows the moment's version. `default` and `system` have one shard each.
                    let version =
                        shards.sole.into_inner().map(|mut shard| shard.replay.machine().version().0);
                    manifest.cluster_version = manifest.cluster_version.max(version);
                    saved
                }
            };
            entry.record(saved);
            if let Some(gap) = &moment.gap {
                let from = time::format(self.index.wall_ms(gap.from_ms));
                entry.gaps.push(format!("the time is in a gap that began at {from}; {}", gap.reason));
            }
        }
        let path = directory.join(Manifest::FILE);
        let text = destination::sealed_text(&manifest, self.timeline.keys());
        let written = File::create(&path)
            .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
        written.and_then(|()| File::open(directory)?.sync_all()).map_err(|error| unwritable(&path, error))?;
        Ok(manifest)
    }

    /// Saves the last sound copy of a keyspace without a log. Returns its gaps, or why the moment has nothing of the keyspace.
    async fn save_copy(
        &self,
        moment: &Moment,
        Copied { keyspace, copies, .. }: &Copied,
        path: &Path,
        notes: &mut Vec<String>,
    ) -> Result<Result<Vec<String>, String>, Error> {
        let mut lost = None;
        for copy in copies.iter().rev().filter(|copy| copy.time_ms <= moment.latest_ms) {
            let time = time::format(self.index.wall_ms(copy.time_ms));
            let written = self.write(self.timeline.read_base(&copy.file), path).await;
            if self.unless_damaged(&FileName::Base(copy.file.name.clone()), written)?.is_some() {
                notes.push(format!("keyspace {keyspace} has no log, and is from {time}"));
                return Ok(Ok(copy.gaps.iter().cloned().chain(lost).collect()));
            }
            lost.get_or_insert(format!("its copy of {time} is damaged"));
        }
        Ok(Err(lost.unwrap_or_else(|| "its first copy is later".to_owned())))
    }

    /// Moves `data` into a file without a name, and returns it from there.
    async fn spool(&self, keyspace: &str, data: Chunks, directory: &Path) -> Result<Chunks, Error> {
        let cannot = |error| unwritable(directory, error);
        let path = tempfile::NamedTempFile::new_in(directory).map_err(cannot)?.into_temp_path();
        self.write(exported(keyspace, data), &path).await?;
        let mut file = FileReader::open(&path, self.timeline.keys()).map_err(cannot)?;
        let chunks = std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            let read = file.by_ref().take(SPOOL_CHUNK_BYTES).read_to_end(&mut chunk);
            read.map(|len| (len > 0).then(|| Bytes::from(chunk))).transpose()
        });
        Ok(stream::iter(chunks).boxed())
    }

    async fn write(
        &self,
        mut data: BoxStream<'static, Result<Bytes, Error>>,
        path: &Path,
    ) -> Result<(), Error> {
        let cannot = |error| unwritable(path, error);
        let mut file = BufWriter::new(File::create(path).map_err(cannot)?);
        let mut writer = FileWriter::new(&mut file, self.timeline.keys()).map_err(cannot)?;
        while let Some(chunk) = data.try_next().await? {
            writer.write_all(&chunk).map_err(cannot)?;
        }
        writer.finish().and_then(|()| file.flush()).and_then(|()| file.get_ref().sync_all()).map_err(cannot)
    }

    /// `None` if the moment has nothing of the group.
    async fn capture(&self, moment: &Moment, group: u64) -> Result<Option<(Arc<dyn Capture>, Shard)>, Error> {
        let Some(position) = moment.positions.get(&group) else { return Ok(None) };
        let (place, moment) = (position.place, moment.clone());
        self.with_reader(move |reader, replayer| {
            let shard = replayer.shard_at(reader, &moment, place)?;
            let keyspace = &replayer.stream(group)?.keyspace;
            let capture = shard.replay.capture().map_err(|error| failed(keyspace, error))?;
            Ok(Some((capture.into(), shard)))
        })
        .await
    }

    async fn commit_decisions(&self, moment: &Moment, catalog: &Catalog) -> Result<Vec<Bytes>, Error> {
        let Some(system) = catalog.keyspace(SYSTEM) else { return Ok(Vec::new()) };
        let Some((capture, _shard)) = self.capture(moment, identity(system)).await? else {
            return Ok(Vec::new());
        };
        capture.commit_decisions().map_err(|error| failed(SYSTEM, error))
    }
}

impl ReplayedShards<'_> {
    /// Returns the file's gaps, or why the moment has nothing of the keyspace.
    async fn save(&self, entry: &Entry, path: &Path) -> Result<Result<Vec<String>, String>, Error> {
        let exporter = self
            .replayer
            .models
            .iter()
            .find(|model| model.name() == entry.model)
            .and_then(|model| model.exporter());
        let exporter = exporter.ok_or_else(|| Error::Unsupported {
            location: self.replayer.timeline.location(),
            what: format!("the model {}", entry.model),
        })?;
        let assembled = exporter.assemble(self).await;
        if let Some(failure) = self.failure.lock().await.take() {
            return Err(failure);
        }
        match assembled {
            Ok(mut export) => {
                let gaps = std::mem::take(&mut export.gaps);
                self.replayer.write(exported(&entry.name, export.data), path).await.map(|()| Ok(gaps))
            }
            Err(error) => Ok(Err(with_sources(&error))),
        }
    }

    async fn part(&self, shard: usize, scope: Bytes) -> Result<Option<Export>, Error> {
        let group =
            self.keyspace.and_then(|keyspace| keyspace.groups.get(shard)).map_or(0, |group| group.id.0);
        let Some((capture, replayed)) = self.replayer.capture(self.moment, group).await? else {
            return Ok(None);
        };
        let committed = match capture.has_prepared() {
            true => {
                &self
                    .decisions
                    .get_or_try_init(|| self.replayer.commit_decisions(self.moment, self.catalog))
                    .await?[..]
            }
            false => &[],
        };
        let name = self.keyspace.map_or(DEFAULT, |keyspace| &keyspace.name);
        let export =
            capture.export(&Request { keyspace: name.to_owned(), scope, is_anonymous: false }, committed);
        let mut export = export.map_err(|error| failed(name, error))?;
        if self.moment.positions[&group].is_stale {
            let subject = destination::subject(self.keyspace, shard);
            export
                .gaps
                .push(format!("{subject} is from before a gap in the archive, and not from this moment"));
        }
        if self.keyspace.is_some_and(|keyspace| keyspace.groups.len() > 1) {
            export.data = self.replayer.spool(name, export.data, self.directory).await?;
        } else {
            *self.sole.lock().await = Some(replayed);
        }
        Ok(Some(export))
    }
}

impl Shards for ReplayedShards<'_> {
    fn keyspace(&self) -> Option<Keyspace> {
        self.keyspace.cloned()
    }

    fn export<'a>(
        &'a self,
        _: Option<&'a Keyspace>,
        shard: usize,
        scope: Bytes,
    ) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(async move {
            match self.part(shard, scope).await {
                Ok(export) => export.ok_or_else(|| io::Error::other("the archive had no base of it yet")),
                Err(failure) => {
                    *self.failure.lock().await = Some(failure);
                    Err(io::ErrorKind::Unsupported.into())
                }
            }
        })
    }
}

/// The id that tells a keyspace from a later one of its name.
pub fn identity(keyspace: &Keyspace) -> u64 {
    keyspace
        .ring
        .as_ref()
        .map(|ring| ring.id)
        .or(keyspace.groups.first().map(|group| group.id))
        .map_or(0, |id| id.0)
}

fn exported(keyspace: &str, data: Chunks) -> BoxStream<'static, Result<Bytes, Error>> {
    let keyspace = keyspace.to_owned();
    data.map_err(move |error| failed(&keyspace, error)).boxed()
}

fn unwritable(path: &Path, source: io::Error) -> Error {
    Error::Scratch { path: path.to_owned(), source }
}
