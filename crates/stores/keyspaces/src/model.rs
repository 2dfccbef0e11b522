//! What a data model implements.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus_dispatch::ProtocolName;
use futures_util::future::BoxFuture;
use keyspace_catalog::{GroupId, Keyspace, Spec};
use node::{Config, Keyring, OfflineMember, RepairError, StartError};
use tokio::sync::oneshot;

use crate::cluster::Keyspaces;
use crate::export::Exporter;
use crate::export::pages::Paging;
use crate::fork::OnFork;
use crate::history::History;
use crate::replicas::ReplicaHandle;
use crate::setting::{Setting, hide_secrets};

/// The option that limits a keyspace's size, in bytes.
pub const QUOTA_OPTION: &str = "quota-bytes";

/// The option that hides `system` from the services while a backup is written into it.
pub const RESTORING_OPTION: &str = "restoring";

/// The task that runs a model's replicas outside consensus groups. An error ends the process.
pub type Supervisor = BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>>;

/// A data model that keyspaces can have: their options, their replicas and their backup files. One value serves one member.
///
/// A model whose shards are consensus groups implements [`start_group`](Model::start_group) and [`open_offline`](Model::open_offline).
/// A leaderless one implements [`supervise`](Model::supervise) instead. Either way its replicas appear in [`Keyspaces::replicas`].
pub trait Model: Send + Sync + 'static {
    /// Its name in `--model` and in the catalog.
    fn name(&self) -> &'static str;

    /// What its shards do after a repair, which may have lost writes that clients have seen. Also called without a running member.
    fn on_fork(&self) -> OnFork;

    /// The options of its keyspaces, as `keyspace show` lists them. By default the quota is the only one.
    fn settings(&self) -> &'static [Setting] {
        &[Setting::QUOTA]
    }

    /// A keyspace that a starting member creates with this model if `--listen` names it. By default there is none.
    fn default_keyspace(&self) -> Option<&'static str> {
        None
    }

    /// The consensus protocol of a new keyspace unless the operator names one. By default it is the cluster's.
    fn default_protocol(&self) -> Option<ProtocolName> {
        None
    }

    /// Completes an operator's request for a new keyspace, before it is checked. `protocol` is the consensus protocol that the
    /// request names. By default that is all that is filled in.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    fn complete(&self, spec: &mut Spec, protocol: Option<&str>) -> Result<(), String> {
        if let Some(protocol) = protocol {
            spec.protocol = protocol.parse::<ProtocolName>().map_err(|error| error.to_string())?.number().0;
        }
        Ok(())
    }

    /// Checks a new or updated keyspace before the catalog places it. By default its options must be among the
    /// [`settings`](Model::settings).
    ///
    /// # Errors
    /// What is wrong, for the operator.
    fn check(&self, spec: &Spec) -> Result<(), String> {
        Setting::check_all(self.settings(), spec)
    }

    /// Checks that `keyspace` may become `spec`. By default every valid option can be changed.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    fn check_update(&self, _keyspace: &Keyspace, _spec: &Spec) -> Result<(), String> {
        Ok(())
    }

    /// Checks it again once the catalog has filled in its number of replicas, before the change is stored. By default it passes.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    fn check_placed(&self, _spec: &Spec) -> Result<(), String> {
        Ok(())
    }

    /// The options that a new keyspace gets unless `spec` sets them. By default there are none.
    fn default_options(&self, _spec: &Spec) -> &'static [(&'static str, &'static str)] {
        &[]
    }

    /// Whether rules of its own, such as ZooKeeper's ACLs, can hide keys from clients while authentication is off. By default they cannot.
    fn can_hide_keys(&self) -> bool {
        false
    }

    /// Whether a member's data directory has files of a ring. By default it has none, for a model that has groups.
    fn holds_ring(&self, _data_dir: &Path, _ring: GroupId) -> bool {
        false
    }

    /// The options of a keyspace, whenever a user asks for them. By default these are the stored ones, with secrets hidden.
    fn shown_options(&self, keyspace: &Keyspace) -> BTreeMap<String, String> {
        hide_secrets(&keyspace.options)
    }

    /// Starts this member's replica of one shard, whenever the catalog has a group for it here and it does not run. May block.
    /// `quota_bytes` is that of the whole keyspace; 0 is none. By default it fails, for a model that has no groups.
    ///
    /// # Errors
    /// The replica's data cannot be opened.
    fn start_group(
        &self,
        _config: Config,
        _keyspace: &Keyspace,
        _shard: usize,
        _quota_bytes: u64,
    ) -> Result<Started, StartError> {
        Err(no_groups())
    }

    /// Opens the directory of a group's replica that does not run, for a repair or a backup. May block, and is also called without a
    /// running member. By default it fails, for a model that has no groups.
    ///
    /// # Errors
    /// It cannot be opened, or cannot go on alone.
    fn open_offline(&self, _directory: &Path, _keys: Option<&Keyring>) -> Result<OfflineMember, RepairError> {
        Err(no_groups().into())
    }

    /// Called once when the member starts. The task starts and stops the model's replicas as the catalog changes, and reports them
    /// with [`Keyspaces::publish_replicas`]. After `stop` it stops them all and ends. By default there is no task, because groups are
    /// run for the model.
    fn supervise(&self, _keyspaces: &Keyspaces, _stop: oneshot::Receiver<()>) -> Option<Supervisor> {
        None
    }

    /// What writes its backup files without a quorum, and from stopped members. Also called without a running member. By default
    /// there is none, and every backup names its keyspaces as missing.
    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        None
    }

    /// What captures its shards for a cut, and replays their logs. It needs an [`exporter`](Model::exporter) too, and is also called
    /// without a running member. By default there is none, and its keyspaces cannot be restored to a given second.
    fn history(&self) -> Option<Arc<dyn History>> {
        None
    }

    /// What lets a mirror copy its keyspaces, if they have no log. By default there is none, and only a model with a
    /// [`history`](Model::history) can be mirrored.
    fn paging(&self) -> Option<Arc<dyn Paging>> {
        None
    }
}

/// A group's replica that was started.
#[derive(Debug)]
pub struct Started {
    /// Its threads.
    pub node: node::Node,
    /// What front-ends get from [`RunningGroup::machine`](crate::RunningGroup::machine).
    pub handle: Arc<dyn ReplicaHandle>,
}

/// A keyspace's own quota, in bytes.
pub fn quota_bytes(keyspace: &Keyspace) -> Option<u64> {
    keyspace.options.get(QUOTA_OPTION)?.parse().ok()
}

fn no_groups() -> StartError {
    StartError::System { what: "a consensus group of this model", source: io::ErrorKind::Unsupported.into() }
}
