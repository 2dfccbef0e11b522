//! Exports the data directories of stopped members. Logs are replayed in a copy, so the directories themselves are only read.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use api_types::backup::manifest::{Entry, Manifest};
use bytes::Bytes;
use destination::Source;
use encryption::Keyring;
use keyspaces::export::{Export, Exporter, Shards, Stopped};
use keyspaces::{Catalog, Group, Keyspace, Model, Replica, Survivor};
use node::{Journal, Survey};
use report::failure::Failure;
use serving::routes::Pending;
use tempfile::TempDir;
use tonic::async_trait;
use types::NodeId;
use types::sync::IgnorePoison;
use types::with_sources;

/// Stopped members of one cluster.
pub struct StoppedMembers {
    models: Vec<Arc<dyn Model>>,
    keys: Option<Keyring>,
    /// The copies of their data directories.
    members: Vec<(NodeId, PathBuf)>,
    group_0: Choice,
    catalog: Option<Catalog>,
    history: Option<keyspaces::fork::History>,
    /// So that each copy's journal is read once, and not for each of its groups.
    _journals: Vec<Arc<Journal>>,
    _scratch: TempDir,
}

/// The replica of a group with the newest log.
#[derive(Clone)]
struct Choice {
    path: PathBuf,
    survey: Survey,
    /// The group's voters that were not compared with it.
    absent: usize,
}

struct StoppedShards<'a> {
    members: &'a StoppedMembers,
    keyspace: Option<&'a Keyspace>,
    model: &'a dyn Model,
    exporter: &'a dyn Exporter,
    chosen: Mutex<BTreeMap<usize, Choice>>,
}

impl StoppedMembers {
    /// Copies the directories into a temporary one in `scratch`. Blocks.
    ///
    /// # Errors
    /// One is in use, cannot be read, or belongs to another cluster than the rest.
    pub fn open(
        data_dirs: &[PathBuf],
        scratch: &Path,
        models: Vec<Arc<dyn Model>>,
        keys: Option<Keyring>,
    ) -> Result<StoppedMembers, Failure> {
        let private =
            tempfile::Builder::new().permissions(fs::Permissions::from_mode(0o700)).tempdir_in(scratch);
        let scratch = private
            .map_err(|error| Failure::new(format_args!("cannot write in {}: {error}", scratch.display())))?;
        let (mut replicas, mut catalogs) = (Vec::<(PathBuf, Survey)>::new(), BTreeMap::new());
        for (index, data_dir) in data_dirs.iter().enumerate() {
            let refuse = |why: &str| Failure::new(format_args!("cannot use {}: {why}", data_dir.display()));
            let path = scratch.path().join(index.to_string());
            member::check_keys(data_dir, keys.as_ref())?;
            copy_member(data_dir, &path).map_err(|error| refuse(&error.to_string()))?;
            let Survivor { member, catalog, last_fork, .. } =
                Survivor::open(&path, keys.as_ref()).map_err(|error| refuse(&with_sources(&error)))?;
            if replicas.iter().any(|(_, other)| other.cluster != member.survey().cluster) {
                return Err(refuse("it belongs to another cluster"));
            }
            catalogs.insert(path.clone(), (catalog, last_fork.and_then(|fork| fork.history)));
            replicas.push((path, member.survey().clone()));
        }
        let members = replicas.iter().map(|(path, survey)| (survey.member, path.clone())).collect();
        let group_0 = Choice::among(&replicas).ok_or_else(|| Failure::new("no data directory was given"))?;
        let (catalog, history) = catalogs.remove(&group_0.path).unwrap_or_default();
        let journals = replicas.iter().map(|(path, _)| Journal::of(path)).collect();
        Ok(StoppedMembers {
            models,
            keys,
            members,
            group_0,
            catalog,
            history,
            _journals: journals,
            _scratch: scratch,
        })
    }

    fn choose(&self, model: &dyn Model, group: &Group) -> io::Result<Choice> {
        let (mut replicas, mut refusal) = (Vec::new(), "no given directory has a replica".to_owned());
        for (member, data_dir) in &self.members {
            for stored in
                keyspaces::stored_groups(data_dir)?.into_iter().filter(|stored| stored.id == group.id)
            {
                let replica = Replica { member: *member, serial: stored.serial };
                if self.catalog.as_ref().is_some_and(|catalog| catalog.is_retired(group.id, replica)) {
                    continue;
                }
                match model.open_offline(&stored.path, self.keys.as_ref()) {
                    Ok(opened) => replicas.push((stored.path, opened.survey().clone())),
                    Err(error) => refusal = with_sources(&error),
                }
            }
        }
        Choice::among(&replicas).ok_or_else(|| io::Error::other(refusal))
    }
}

#[async_trait(?Send)]
impl Source for StoppedMembers {
    fn manifest(&self) -> Manifest {
        let gap = self
            .catalog
            .is_none()
            .then(|| "its catalog is unreadable, so all other keyspaces are missing".to_owned());
        let mut manifest = destination::manifest_of(
            &self.catalog.clone().unwrap_or_default(),
            self.group_0.survey.protocol.to_string(),
            Vec::from_iter(gap),
        );
        manifest.history.clone_from(&self.history);
        manifest.cluster_id = Some(format!("{:x}", self.group_0.survey.cluster));
        manifest.cluster_version = Some(self.group_0.survey.version.0);
        // Their data ended with the processes.
        manifest.keyspaces.retain(|entry| !keyspaces::is_memory_only(&entry.options));
        manifest
    }

    async fn export(&self, entry: &Entry) -> Result<Option<Export>, Failure> {
        let model = self.models.iter().find(|model| model.name() == entry.model);
        let Some((model, exporter)) = model.and_then(|model| Some((model, model.exporter()?))) else {
            return Err(Failure::new(format_args!(
                "this program cannot read the files of the model {}",
                entry.model
            )));
        };
        let keyspace = self.catalog.as_ref().and_then(|catalog| catalog.keyspace(&entry.name));
        let shards = StoppedShards {
            members: self,
            keyspace,
            model: &**model,
            exporter: &*exporter,
            chosen: Mutex::default(),
        };
        exporter.assemble(&shards).await.map(Some).map_err(|error| Failure::new(with_sources(&error)))
    }
}

impl Choice {
    fn among(replicas: &[(PathBuf, Survey)]) -> Option<Choice> {
        let (path, survey) =
            replicas.iter().max_by_key(|(_, survey)| (survey.last_epoch, survey.last))?.clone();
        let is_intact = |id| replicas.iter().any(|(_, other)| other.member == id && other.damaged == 0);
        let absent = survey
            .members
            .iter()
            .filter(|member| keyspaces::is_voter(member) && !is_intact(member.id))
            .count();
        Some(Choice { path, survey, absent })
    }
}

impl StoppedShards<'_> {
    fn part(&self, shard: usize, scope: Bytes) -> io::Result<Export> {
        let StoppedShards { members: all, keyspace, .. } = *self;
        let mut chosen = self.chosen.lock().ignore_poison();
        if let Some(group) = keyspace.and_then(|keyspace| keyspace.groups.get(shard))
            && !chosen.contains_key(&shard)
        {
            chosen.insert(shard, all.choose(self.model, group)?);
        }
        let Choice { path, absent, .. } = chosen.get(&shard).unwrap_or(&all.group_0);
        let (members, cluster, keys) = (&all.members[..], all.group_0.survey.cluster, all.keys.as_ref());
        let mut export =
            self.exporter.stopped(&Stopped { keyspace, scope, replica: path, members, cluster, keys })?;
        if *absent > 0 && keyspace.is_none_or(|keyspace| keyspace.ring.is_none()) {
            let subject = destination::subject(keyspace, shard);
            export.gaps.push(format!(
                "{subject} may lack the latest writes: {absent} of its replicas are damaged or were not given"
            ));
        }
        Ok(export)
    }
}

impl Shards for StoppedShards<'_> {
    fn keyspace(&self) -> Option<Keyspace> {
        self.keyspace.cloned()
    }

    fn export<'a>(
        &'a self,
        _: Option<&'a Keyspace>,
        shard: usize,
        scope: Bytes,
    ) -> Pending<'a, io::Result<Export>> {
        Box::pin(std::future::ready(self.part(shard, scope)))
    }
}

/// Holds the lock of the member's log meanwhile, so that the member cannot start.
fn copy_member(data_dir: &Path, copy: &Path) -> io::Result<()> {
    if !node::holds_member(data_dir) {
        return Err(io::Error::other("it is not the data directory of a member"));
    }
    let lock = File::open(data_dir.join("member/log/lock")).ok();
    if lock.as_ref().is_some_and(|lock| matches!(lock.try_lock_shared(), Err(fs::TryLockError::WouldBlock))) {
        return Err(io::Error::other("its member is running; stop it, or omit --data-dir"));
    }
    fs::create_dir(copy)?;
    if copy.canonicalize()?.starts_with(data_dir.canonicalize()?) {
        return Err(io::Error::other("the backup would be inside it"));
    }
    copy_tree(data_dir, copy)
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        let (source, target) = (from.join(&name), to.join(&name));
        if source.is_dir() && name != "lost+found" {
            fs::create_dir(&target).and_then(|()| copy_tree(&source, &target))?;
        } else if source.is_file() {
            io::copy(&mut File::open(source)?, &mut File::create(target)?)?;
        }
    }
    Ok(())
}
