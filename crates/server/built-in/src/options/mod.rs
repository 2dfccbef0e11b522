//! The flags of the built-in models and services. They are read here because their types belong to front-ends, which `config` does
//! not import.

mod consul_node;
mod etcd;
pub mod gateway;
mod gossip;
mod registry_names;
mod traces;

use std::time::Duration;

use config::Config;
use config::settings::Settings;
use etcd_port::ServerConfig;
use report::failure::Failure;

use self::gateway::{GatewaySettings, snapshot_file};
pub use self::gossip::GossipConfig;
pub use self::traces::TraceSettings;

/// What the built-in models and services need to know beyond the member's [`Config`].
#[derive(Clone, Debug)]
pub struct Options {
    /// etcd's API.
    pub etcd: ServerConfig,
    /// The gateway, if `--listen` names it.
    pub gateway: GatewaySettings,
    /// Gossip, if `--listen` names it.
    pub gossip: GossipConfig,
    /// The member's own node in the registry, if `--listen` names its port.
    pub consul_node: Option<registry_agent::Machine>,
    /// The registry's datacenter and DNS domain.
    pub registry_names: registry_service::Names,
    /// How long finished transactions are remembered.
    pub transaction_retention: transaction_service::RetentionTimes,
    /// Sagas and dtm's other types.
    pub sagas: saga_service::Settings,
    /// How requests are traced.
    pub traces: TraceSettings,
}

impl Options {
    /// Reads the flags. `config` was made from the same `settings`.
    ///
    /// # Errors
    /// A value cannot be read, or two contradict each other.
    pub fn from_settings(settings: &Settings, config: &Config) -> Result<Options, Failure> {
        let snapshot_file = snapshot_file(&config.data_dir, config.encryption.clone());
        let id_retention = Duration::from_secs(settings.seconds("id-retention", 1, u32::MAX.into())?);
        Ok(Options {
            registry_names: registry_names::from_settings(settings)?,
            consul_node: consul_node::from_settings(settings, config)?,
            gossip: GossipConfig::from_settings(settings, config)?,
            gateway: GatewaySettings::from_settings(settings, &config.ports, snapshot_file)?,
            transaction_retention: transaction_service::RetentionTimes {
                records: Duration::from_secs(settings.seconds(
                    "transaction-retention",
                    1,
                    u32::MAX.into(),
                )?),
                ids: id_retention,
            },
            sagas: saga_service::Settings {
                record_retention: Duration::from_secs(settings.seconds(
                    "saga-retention",
                    1,
                    u32::MAX.into(),
                )?),
                gid_retention: id_retention,
                destination_calls_max: settings.number("saga-calls-per-destination", 1, 4096)?,
            },
            traces: TraceSettings::from_settings(settings)?,
            etcd: self::etcd::from_settings(settings)?,
        })
    }
}
