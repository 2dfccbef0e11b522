//! The data model `zookeeper`.

use std::path::Path;
use std::sync::Arc;

use consensus_dispatch::ProtocolName;
use keyspaces::export::Exporter;
use keyspaces::fork::OnFork;
use keyspaces::history::History;
use keyspaces::{Keyspace, Model, ReplicaHandle, Setting, Spec, Started, Usage};
use node::{Binding, Config, Extent, Keyring, Node, OfflineMember, RepairError, Source, StartError};
use state_machine::{LeaderTimers, StateMachine};
use zookeeper_machine::{Command, Machine, Settings};

use crate::export::ImageExporter;
use crate::history::ZnodesHistory;
use crate::options;
use crate::store::Store;
use crate::timers::SessionTimers;

/// The model's name in `--model`.
pub const MODEL: &str = "zookeeper";

/// The model of ZooKeeper keyspaces. Each replica's handle is a [`Store`].
#[derive(Debug)]
pub struct ZookeeperModel;

impl Model for ZookeeperModel {
    fn name(&self) -> &'static str {
        MODEL
    }

    fn on_fork(&self) -> OnFork {
        OnFork::RaiseCounters
    }

    fn settings(&self) -> &'static [Setting] {
        options::SETTINGS
    }

    fn default_keyspace(&self) -> Option<&'static str> {
        Some("zookeeper")
    }

    fn default_protocol(&self) -> Option<ProtocolName> {
        Some(ProtocolName::Zab)
    }

    fn check(&self, spec: &Spec) -> Result<(), String> {
        if spec.shards != 1 {
            return Err(
                "a zookeeper keyspace has exactly one shard, because its zxids order all of its writes"
                    .to_owned(),
            );
        }
        Setting::check_all(options::SETTINGS, spec)?;
        options::parse(&spec.options).map(drop)
    }

    fn can_hide_keys(&self) -> bool {
        true
    }

    fn start_group(
        &self,
        config: Config,
        keyspace: &Keyspace,
        _: usize,
        quota_bytes: u64,
    ) -> Result<Started, StartError> {
        let (node, handle) = Node::start(&config, ZnodesBinding)?;
        let store = Store::new(handle, &keyspace.name, quota_bytes, config.election_timeout);
        store.set_settings(settings_of(keyspace));
        Ok(Started { node, handle: Arc::new(store) })
    }

    fn open_offline(&self, directory: &Path, keys: Option<&Keyring>) -> Result<OfflineMember, RepairError> {
        OfflineMember::open(directory, ZnodesBinding, keys)
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(ImageExporter))
    }

    fn history(&self) -> Option<Arc<dyn History>> {
        Some(Arc::new(ZnodesHistory))
    }
}

impl ReplicaHandle for Store {
    fn usage(&self) -> Usage {
        Usage {
            size_bytes: self.replica().statistics().size_bytes,
            quota_bytes: self.quota_bytes().unwrap_or(0),
        }
    }

    fn update(&self, keyspace: &Keyspace, quota_bytes: u64) -> bool {
        self.set_quota_bytes(quota_bytes);
        self.set_settings(settings_of(keyspace));
        true
    }

    fn has_private_keys(&self) -> bool {
        self.replica().export().is_none_or(|state| state.has_private_nodes())
    }
}

/// Options are checked before they enter the catalog. If they are invalid all the same, no client gets in.
fn settings_of(keyspace: &Keyspace) -> Settings {
    options::parse(&keyspace.options)
        .unwrap_or_else(|_| Settings { requires_sasl: true, ..Settings::default() })
}

/// The machine wakes its connections by itself, so nothing listens here.
pub(crate) struct ZnodesBinding;

impl Binding for ZnodesBinding {
    type Machine = Machine;

    const CLIENTS_HAVE_DEADLINES: bool = false;

    fn source(&self) -> Source<Machine> {
        Source::Memory(Machine::default())
    }

    fn timers(&self) -> Box<dyn LeaderTimers<Machine>> {
        Box::new(SessionTimers::default())
    }

    fn extent(machine: &Machine) -> Option<Extent> {
        let statistics = machine.reader().statistics();
        Some(Extent { size_bytes: statistics.size_bytes, changes: statistics.zxid.unsigned_abs() })
    }

    /// Every question is a renewal. A member asks again for a session that is refused.
    fn confirms_renewal(_: &bytes::Bytes, _: &bytes::Bytes) -> bool {
        true
    }

    fn is_queued(command: &Command, _: bool) -> bool {
        matches!(command, Command::Batch(_))
    }

    /// By size, so that a lock's single write does not wait behind long transactions.
    fn flow(command: &Command) -> u64 {
        command.lookups().and_then(usize::checked_ilog10).map_or(0, u64::from)
    }

    fn cost(command: &Command) -> Option<usize> {
        command.lookups()
    }
}
