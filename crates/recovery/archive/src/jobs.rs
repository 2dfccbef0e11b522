//! Carries out the writer's jobs.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use keyspaces::GroupId;
use keyspaces::export::{Chunks, Export};
use recovery_core::archive::Index;
use recovery_core::archive::index::{Copy, Merge};
use recovery_core::archive::writer::{Count, Done, Job, JobKind, Measured};
use replica_reader::{Cluster, Cut};
use sha2::{Digest, Sha256};
use sim_hooks::{planted, reached};
use timeline::{Depth, Replayer, Timeline};
use types::Slot;
use types::sync::lock;
use types::with_sources;

use crate::driver::{Driver, Event};
use crate::{Archive, Error};

const COUNT_TIMEOUT: Duration = Duration::from_secs(60);

impl Driver {
    pub(crate) fn start(&mut self, job: Job) {
        let Some(cut) = self.cut.clone() else { return };
        let (archive, timeline, epoch) = (self.archive.clone(), self.opened.timeline.clone(), self.epoch);
        let (kind, known_destination) = (job.kind(), self.opened.home.destination.clone());
        self.tasks.spawn(async move {
            let cluster = &archive.cluster;
            let outcome = match job {
                Job::Base { group, slot, name } => {
                    let hosts = cluster.sources(&cut, GroupId(group), None);
                    match cluster.checkpoint(&hosts, GroupId(group), Slot(slot)).await {
                        Ok((slot, chunks)) => return Event::Checkpoint(name, slot, chunks),
                        Err(error) => Err(error.into()),
                    }
                }
                Job::Copy { keyspace, name, known } => copy(cluster, &timeline, &keyspace, name, known).await,
                Job::Count(groups) => Ok(Done::Count(counts(cluster, &cut, groups).await)),
                Job::Digest(groups) => Ok(Done::Digest(digests(cluster, &cut, groups).await)),
                Job::Verify(index) => verify(&archive, timeline, index).await,
                Job::Merge(sources) => merge(&timeline, &sources).await,
                Job::Audit => timeline.inspect().await.map_err(Error::from).map(|found| {
                    let is_home = known_destination.is_none() || known_destination == found.destination;
                    Done::Audit(found, is_home)
                }),
                Job::Mark => {
                    planted!(MarkerIsWrittenOnce => return Event::Job(kind, Ok(Done::Mark)));
                    timeline.renew_marker(known_destination).await.map(|()| Done::Mark).map_err(Error::from)
                }
                Job::Delete(files) => match archive.confirm_leadership(epoch).await {
                    Ok(()) => timeline.remove(&files).await.map(|()| Done::Delete).map_err(Error::from),
                    Err(error) => Err(error),
                },
            };
            Event::Job(kind, outcome)
        });
    }

    pub(crate) fn store_base(&mut self, name: String, chunks: Chunks) {
        let timeline = self.opened.timeline.clone();
        self.tasks.spawn(async move {
            Event::Job(
                JobKind::Base,
                timeline.write_base(name, chunks).await.map(Done::Base).map_err(Error::from),
            )
        });
    }

    pub(crate) fn finish(&mut self, kind: JobKind, outcome: Result<Done, Error>) {
        let verb = match kind {
            JobKind::Verify => "verify",
            JobKind::Base | JobKind::Copy => "keep the bases of",
            JobKind::Delete => "delete old files of",
            _ => "maintain",
        };
        let done = outcome.inspect_err(|error| self.archive.fail(verb, error)).ok();
        self.opened.writer.handle_job(self.archive.now(), kind, done);
        lock(&self.archive.findings).undeleted_files = self.opened.writer.undeleted_files();
        if kind == JobKind::Audit {
            let missing = self.opened.writer.missing_files().count();
            if std::mem::replace(&mut lock(&self.archive.findings).missing_files, missing) < missing {
                let first = self.opened.writer.missing_files().next().map(ToString::to_string);
                tracing::error!(missing, first, "files of the continuous archive are missing or cut short");
            }
        }
    }
}

/// A group that no replica answers for is asked again with the next job.
async fn counts(cluster: &Cluster, cut: &Cut, groups: Vec<(u64, u64)>) -> Vec<Measured<Count>> {
    let mut counts = Vec::new();
    for (group, least) in groups {
        for host in cluster.sources(cut, GroupId(group), None) {
            match cluster.count(host, GroupId(group), None, COUNT_TIMEOUT).await {
                Ok(replica_reader::Count { keys, size_bytes, revision, applied }) if applied.0 >= least => {
                    counts.push(Measured {
                        group,
                        slot: applied.0,
                        value: Count { keys, size_bytes, revision },
                    });
                    break;
                }
                Ok(_) => {}
                Err(error) => tracing::debug!(group, "the continuous archive cannot count keys: {error}"),
            }
        }
    }
    counts
}

async fn digests(cluster: &Cluster, cut: &Cut, groups: Vec<(u64, u64)>) -> Vec<Measured<String>> {
    let mut digests = Vec::new();
    for (group, least) in groups {
        match cluster.digest(&cluster.sources(cut, GroupId(group), None), GroupId(group), Slot(least)).await {
            Ok(replica_reader::Digest { slot, value }) => {
                digests.push(Measured { group, slot: slot.0, value })
            }
            Err(error) => tracing::debug!("the continuous archive cannot get a digest: {error}"),
        }
    }
    digests
}

async fn merge(timeline: &Timeline, merge: &Merge) -> Result<Done, Error> {
    reached!("segments are merged");
    match timeline.merge(merge).await {
        Ok(()) => Ok(Done::Merge(true)),
        // Segments under a key that was withdrawn cannot be merged either.
        Err(error) if error.is_damage() || matches!(error, timeline::Error::Key(_)) => {
            tracing::error!("segments of the continuous archive stay unmerged: {}", with_sources(&error));
            Ok(Done::Merge(false))
        }
        Err(error) => Err(error.into()),
    }
}

/// Stores a keyspace that has no log, unless its file has the checksum `known`.
async fn copy(
    cluster: &Arc<Cluster>,
    timeline: &Timeline,
    keyspace: &str,
    name: String,
    known: Option<String>,
) -> Result<Done, Error> {
    let failed = |source: io::Error| Error::Export { keyspace: keyspace.to_owned(), source };
    if known.is_some() {
        let (mut data, mut digest) =
            (cluster.export(keyspace, false).await.map_err(failed)?.data, Sha256::new());
        while let Some(chunk) = data.try_next().await.map_err(failed)? {
            digest.update(chunk);
        }
        if Some(hexadecimal(digest)) == known {
            return Ok(Done::Copy(None));
        }
    }
    let Export { data, gaps, .. } = cluster.export(keyspace, false).await.map_err(failed)?;
    let digest = Arc::new(Mutex::new(Sha256::new()));
    let fed = digest.clone();
    let file =
        timeline.write_base(name, data.inspect_ok(move |chunk| lock(&fed).update(chunk)).boxed()).await?;
    let checksum = hexadecimal(lock(&digest).clone());
    Ok(Done::Copy(Some(Copy { file, time_ms: 0, checksum, gaps })))
}

fn hexadecimal(digest: Sha256) -> String {
    digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Replays the newest moment from the destination, one shard at a time, if this member has the room for the largest.
async fn verify(archive: &Archive, timeline: Timeline, index: Arc<Index>) -> Result<Done, Error> {
    let keyspaces = archive.cluster.keyspaces();
    for (_, stream) in index.live_streams() {
        let history = keyspaces.model(&stream.model).and_then(|model| model.history());
        let fits = match history.is_some_and(|it| it.replays_in_memory()) {
            true => budget::memory::usage()
                .is_none_or(|usage| usage.keyspace_bytes + stream.size_bytes <= usage.keyspace_bytes_max),
            false => budget::disk::admit(2 * stream.size_bytes).is_ok(),
        };
        if !fits {
            return Err(Error::NoRoom { keyspace: stream.keyspace.clone() });
        }
    }
    tokio::fs::remove_dir_all(&archive.scratch).await.ok(); // it is there only after a crash
    let created = tokio::fs::create_dir(&archive.scratch).await;
    created.map_err(|source| timeline::Error::Scratch { path: archive.scratch.clone(), source })?;
    let scratch = destination::private_directory(&archive.scratch)?;
    let proof = Replayer::new(timeline, index, keyspaces.models(), scratch.path().to_owned())
        .verify(Depth::Newest)
        .await;
    tokio::fs::remove_dir_all(&archive.scratch).await.ok(); // or before the next verification
    Ok(Done::Verify(proof?.proved_ms))
}
