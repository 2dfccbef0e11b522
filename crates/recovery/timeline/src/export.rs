//! Turns a moment into a backup directory, which `migrate` restores like any other. No cluster is touched meanwhile.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_types::backup::manifest::{Entry, Manifest};
use bytes::Bytes;
use encryption::{FileReader, FileWriter};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use keyspaces::export::{Chunks, Export, Request, Shards};
use keyspaces::history::Capture;
use keyspaces::{DEFAULT, Keyspace, Model, SYSTEM};
use report::failure::{Failure, chain};
use tokio::sync::{Mutex, OnceCell};

use crate::moment::{Moment, When};
use crate::recorder::identity;
use crate::replay::{Replayer, Shard};
use crate::survey::{Holding, Kind};
use crate::time;

const SPOOL_CHUNK_BYTES: u64 = 1 << 20;

/// A backup directory, and where it came from.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Fetched {
    /// The directory.
    pub directory: PathBuf,
    /// The timeline or backup.
    pub location: String,
    /// The moment that it holds.
    pub moment_ms: i64,
    /// What the operator should know about it.
    pub notes: Vec<String>,
}

/// The shards of one keyspace at a moment. Only one of them is replayed at a time.
struct ReplayedShards<'a> {
    replayer: &'a Replayer,
    moment: &'a Moment,
    keyspace: Option<&'a Keyspace>,
    decisions: &'a OnceCell<Vec<Bytes>>,
    /// Where the parts of several shards wait for each other.
    directory: &'a Path,
    /// The replay of a sole shard, which its part is read from.
    sole: Mutex<Option<Shard>>,
    /// An exporter takes an unreadable shard for a gap. Damage must end the restore instead.
    failure: Mutex<Option<Failure>>,
}

/// Provides a moment of a timeline or a backup, for one keyspace or all. `scratch` is an empty directory that must outlive the result.
///
/// # Errors
/// The moment is not there, a file is missing or damaged, a key is wrong, or `scratch` cannot be written.
pub async fn fetch(
    holding: &Holding,
    (when, keyspace): (&When, Option<&str>),
    models: &[Arc<dyn Model>],
    scratch: &Path,
) -> Result<Fetched, Failure> {
    let (location, directory) = (holding.location.clone(), scratch.join("backup"));
    std::fs::create_dir(&directory).map_err(|error| unwritable(&directory, &error))?;
    match &holding.kind {
        Kind::Backup(destination, stored) => {
            let directory = destination.fetch(&stored.name, keyspace, &directory).await?;
            Ok(Fetched { directory, location, moment_ms: holding.end_ms, notes: Vec::new() })
        }
        Kind::Timeline(timeline, index) => {
            let replayer = Replayer::new(timeline.clone(), (**index).clone(), models, scratch.to_owned())
                .showing_progress();
            let moment = replayer.moment(when, keyspace).await?;
            let notes = replayer.export(&moment, keyspace, &directory).await?;
            Ok(Fetched { directory, location, moment_ms: moment.time_ms, notes })
        }
    }
}

impl Replayer {
    /// Returns notes for the operator.
    async fn export(
        &self,
        moment: &Moment,
        only: Option<&str>,
        directory: &Path,
    ) -> Result<Vec<String>, Failure> {
        let mut manifest =
            destination::manifest_of(&moment.catalog, self.index.consensus.clone(), Vec::new());
        manifest.keyspaces.retain(|entry| only.is_none_or(|name| name == entry.name));
        let (decisions, mut notes) = (OnceCell::new(), Vec::new());
        let is_around = |from_ms, to_ms: Option<i64>| {
            from_ms < moment.latest_ms && to_ms.is_some_and(|to_ms| moment.latest_ms < to_ms)
        };
        for gap in
            self.index.gaps.iter().filter(|gap| gap.keyspace.is_none() && is_around(gap.from_ms, gap.to_ms))
        {
            notes.push(format!(
                "the time is in a gap that began at {}; {}",
                time::format(gap.from_ms),
                gap.reason
            ));
        }
        for entry in &mut manifest.keyspaces {
            let (keyspace, path) =
                (moment.catalog.keyspace(&entry.name), directory.join(destination::file_name(entry)?));
            let saved = match keyspace.and_then(|keyspace| self.index.copied.get(&identity(keyspace))) {
                Some(copied) => match copied.copies.iter().rfind(|copy| copy.time_ms <= moment.latest_ms) {
                    Some(copy) => {
                        notes.push(format!(
                            "keyspace {} has no log, and is from {}",
                            entry.name,
                            time::format(copy.time_ms)
                        ));
                        let chunks = self
                            .timeline
                            .read_file(&copy.file)
                            .map_err(|failure| io::Error::other(failure.what().to_owned()));
                        self.write(chunks.boxed(), &path).await?;
                        Ok(copy.gaps.clone())
                    }
                    None => Err("its first copy is later".to_owned()),
                },
                None => {
                    let (sole, failure) = Default::default();
                    let shards = ReplayedShards {
                        replayer: self,
                        moment,
                        keyspace,
                        decisions: &decisions,
                        directory,
                        sole,
                        failure,
                    };
                    shards.save(entry, &path).await?
                }
            };
            entry.record(saved);
        }
        let (path, manifest) =
            (directory.join(Manifest::FILE), Manifest { moment_ms: Some(moment.time_ms), ..manifest });
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(manifest.to_text().as_bytes()).and_then(|()| file.sync_all())
        });
        written
            .and_then(|()| File::open(directory)?.sync_all())
            .map_err(|error| unwritable(&path, &error))?;
        Ok(notes)
    }

    /// Moves `data` into a file without a name, and returns it from there.
    async fn spool(&self, data: Chunks, directory: &Path) -> Result<Chunks, Failure> {
        let cannot = |error| unwritable(directory, &error);
        let path = tempfile::NamedTempFile::new_in(directory).map_err(cannot)?.into_temp_path();
        self.write(data, &path).await?;
        let mut file = FileReader::open(&path, self.timeline.keys()).map_err(cannot)?;
        let chunks = std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            let read = file.by_ref().take(SPOOL_CHUNK_BYTES).read_to_end(&mut chunk);
            read.map(|len| (len > 0).then(|| Bytes::from(chunk))).transpose()
        });
        Ok(stream::iter(chunks).boxed())
    }

    async fn write(&self, mut data: Chunks, path: &Path) -> Result<(), Failure> {
        let cannot = |error| unwritable(path, &error);
        let mut file = BufWriter::new(File::create(path).map_err(cannot)?);
        let mut writer = FileWriter::new(&mut file, self.timeline.keys()).map_err(cannot)?;
        while let Some(chunk) = data.try_next().await.map_err(|error| Failure::new(chain(&error)))? {
            writer.write_all(&chunk).map_err(cannot)?;
        }
        writer.finish().and_then(|()| file.flush()).and_then(|()| file.get_ref().sync_all()).map_err(cannot)
    }

    /// `None` if the moment has nothing of the group.
    async fn capture(
        &self,
        moment: &Moment,
        group: u64,
    ) -> Result<Option<(Arc<dyn Capture>, Shard)>, Failure> {
        let Some(position) = moment.positions.get(&group) else { return Ok(None) };
        let (place, segment) = (position.place, moment.segment);
        self.blocking(move |replayer| {
            let shard = replayer.shard_at(place, segment)?;
            let capture = shard.replay.capture().map_err(|error| Failure::new(chain(&error)))?;
            Ok(Some((capture.into(), shard)))
        })
        .await
    }

    async fn commit_decisions(&self, moment: &Moment) -> Result<Vec<Bytes>, Failure> {
        let Some(system) = moment.catalog.keyspace(SYSTEM) else { return Ok(Vec::new()) };
        let Some((capture, _shard)) = self.capture(moment, identity(system)).await? else {
            return Ok(Vec::new());
        };
        capture.commit_decisions().map_err(|error| Failure::new(chain(&error)))
    }
}

impl ReplayedShards<'_> {
    /// Returns the file's gaps, or why the moment has nothing of the keyspace.
    async fn save(&self, entry: &Entry, path: &Path) -> Result<Result<Vec<String>, String>, Failure> {
        let exporter = self
            .replayer
            .models
            .iter()
            .find(|model| model.name() == entry.model)
            .and_then(|model| model.exporter());
        let exporter = exporter
            .ok_or_else(|| Failure::new(format_args!("this program lacks the model {}", entry.model)))?;
        let assembled = exporter.assemble(self).await;
        if let Some(failure) = self.failure.lock().await.take() {
            return Err(failure);
        }
        match assembled {
            Ok(mut export) => {
                let gaps = std::mem::take(&mut export.gaps);
                self.replayer.write(export.data, path).await.map(|()| Ok(gaps))
            }
            Err(error) => Ok(Err(chain(&error))),
        }
    }

    async fn part(&self, shard: usize, scope: Bytes) -> Result<Option<Export>, Failure> {
        let group =
            self.keyspace.and_then(|keyspace| keyspace.groups.get(shard)).map_or(0, |group| group.id.0);
        let Some((capture, replayed)) = self.replayer.capture(self.moment, group).await? else {
            return Ok(None);
        };
        let committed = match capture.has_prepared() {
            true => {
                &self.decisions.get_or_try_init(|| self.replayer.commit_decisions(self.moment)).await?[..]
            }
            false => &[],
        };
        let name = self.keyspace.map_or(DEFAULT, |keyspace| &keyspace.name).to_owned();
        let export = capture.export(&Request { keyspace: name, scope, is_anonymous: false }, committed);
        let mut export = export.map_err(|error| Failure::new(chain(&error)))?;
        if self.moment.positions[&group].is_stale {
            let subject = destination::subject(self.keyspace, shard);
            export
                .gaps
                .push(format!("{subject} is from before a gap in the archive, and not from this moment"));
        }
        if self.keyspace.is_some_and(|keyspace| keyspace.groups.len() > 1) {
            export.data = self.replayer.spool(export.data, self.directory).await?;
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

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format_args!("cannot write {}: {error}", path.display()))
}
