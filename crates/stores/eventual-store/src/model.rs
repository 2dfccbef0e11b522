//! The data model `eventual`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use api_types::member_status::MemberStatus;
use api_types::rings::RingStatus;
use futures_util::future::BoxFuture;
use keyspaces::export::pages::Paging;
use keyspaces::export::{Export, Exporter, Request, Stopped};
use keyspaces::fork::OnFork;
use keyspaces::{
    EVENTUAL, GroupId, Keyspace, Keyspaces, Model, ReplicaHandle, Setting, Spec, Supervisor, Usage,
    hide_secrets,
};
use node::{Storage, Traffic};
use tokio::sync::{Notify, oneshot, watch};

use crate::core_thread::Input;
use crate::directory;
use crate::options::Options;
use crate::store::Store;
use crate::stores::{Running, Stores};
use crate::supervisor::supervise;

/// The model of eventually consistent keyspaces. Each replica's handle is a [`Store`]. Clones share their replicas.
#[derive(Clone, Debug)]
pub struct EventualModel {
    pub(crate) running: watch::Sender<Running>,
    wake: Arc<Notify>,
    to_file: fn(Export) -> Export,
}

impl EventualModel {
    /// `to_file` adds the header and the checksum of a backup file to a keyspace's rows.
    pub fn new(to_file: fn(Export) -> Export) -> EventualModel {
        EventualModel { running: Default::default(), wake: Arc::default(), to_file }
    }

    /// Access for front-ends. `keyspaces` must have been started with this model.
    pub fn stores(&self, keyspaces: &Keyspaces) -> Stores {
        Stores { keyspaces: keyspaces.clone(), running: self.running.clone(), wake: self.wake.clone() }
    }
}

impl Model for EventualModel {
    fn name(&self) -> &'static str {
        EVENTUAL
    }

    /// It has no log that a repair could cut short.
    fn on_fork(&self) -> OnFork {
        OnFork::Nothing
    }

    fn settings(&self) -> &'static [Setting] {
        Options::SETTINGS
    }

    fn complete(&self, spec: &mut Spec, protocol: Option<&str>) -> Result<(), String> {
        if protocol.is_some() {
            return Err("a keyspace of the model eventual has no consensus protocol".to_owned());
        }
        spec.secret = rand::random::<[u8; Options::SECRET_BYTES]>().to_vec();
        Ok(())
    }

    /// The quorums depend on the number of replicas, so all options are checked once that is known.
    fn check(&self, _: &Spec) -> Result<(), String> {
        Ok(())
    }

    fn check_placed(&self, spec: &Spec) -> Result<(), String> {
        Options::check(spec)
    }

    fn shown_options(&self, keyspace: &Keyspace) -> BTreeMap<String, String> {
        Options::of(keyspace).map_or_else(|_| hide_secrets(&keyspace.options), |options| options.describe())
    }

    fn supervise(&self, keyspaces: &Keyspaces, stop: oneshot::Receiver<()>) -> Option<Supervisor> {
        let Storage::Directory(data_dir) = &keyspaces.config().storage else { return None };
        let task = supervise(self.stores(keyspaces), directory::root(data_dir), stop);
        Some(Box::pin(async { task.await.map_err(Into::into) }))
    }

    fn holds_ring(&self, data_dir: &Path, ring: GroupId) -> bool {
        directory::holds(&directory::root(data_dir), ring)
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(self.clone()))
    }

    fn paging(&self) -> Option<Arc<dyn Paging>> {
        Some(Arc::new(self.clone()))
    }
}

impl Exporter for EventualModel {
    fn running<'a>(
        &'a self,
        keyspaces: &'a Keyspaces,
        _: GroupId,
        request: &'a Request,
    ) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(async move {
            let store = self.stores(keyspaces).open(&request.keyspace).await.map_err(io::Error::other)?;
            store.export().await.map(self.to_file)
        })
    }

    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export> {
        Store::export_stopped(stopped).map(self.to_file)
    }
}

impl ReplicaHandle for Store {
    fn usage(&self) -> Usage {
        let status = self.status();
        Usage { size_bytes: status.core.visible_bytes(), quota_bytes: status.quota_bytes }
    }

    fn traffic(&self) -> Option<&Traffic> {
        Some(&self.0.traffic)
    }

    fn pending_disk_bytes(&self) -> Option<u64> {
        Some(self.0.local.engine.pending_disk_bytes())
    }

    fn free_space(&self) -> Option<BoxFuture<'static, ()>> {
        let core = self.0.local.core.clone();
        Some(Box::pin(async move {
            ::supervisor::spawn_blocking(move || core.send(Input::FreeSpace).is_ok()).await.ok(); // or it has stopped
        }))
    }

    fn refuses_clients(&self) -> bool {
        self.0.published.borrow().core.is_rolled_back
    }

    fn describe(&self, member: &mut MemberStatus) {
        let (status, options) = (self.status(), self.options());
        member.rings.push(RingStatus {
            keyspace: self.name().to_owned(),
            replicas: status.replicas.into(),
            members: status.members.len() as u64,
            member_ids: status.members.iter().map(|member| format!("{:x}", member.id.0)).collect(),
            quorum: options.quorums.r().max(options.quorums.w()).into(),
            is_sloppy: options.is_sloppy,
            is_joining: status.core.partitions_joining > 0 || status.core.is_rolled_back,
            members_down: status.members.iter().filter(|member| !member.is_alive).count() as u64,
            names_down: status.members.iter().filter(|it| !it.is_alive).map(|it| it.name.clone()).collect(),
            partitions_unavailable: status.unavailable_partitions as u64,
            hints: status.core.hints,
            size_bytes: status.core.visible_bytes(),
            quota_bytes: status.quota_bytes,
            hidden_bytes: status.core.hidden_bytes,
            keys_with_many_siblings: status.heavy_keys.with_many_siblings() as u64,
            large_keys: status.heavy_keys.large() as u64,
            repair_lag_seconds: status.core.repair_lag.as_secs(),
        });
    }
}
