//! `--listen gossip=HOST:PORT`, and the flags that go with it.

use std::path::PathBuf;
use std::time::Duration;

use config::Config;
use config::settings::Settings;
use config::url::Url;
use registry_gossip::{KEY_FLAG, LISTENER};
use report::failure::Failure;

/// The flags of the gossip port.
#[derive(Clone, Debug)]
pub struct GossipConfig {
    /// The file with the cluster's gossip key.
    pub key_file: Option<PathBuf>,
    /// `HOST:PORT`; empty without the port.
    pub advertised: String,
    /// The peer URLs of `--initial-cluster`. A member that joins knows no others when gossip starts.
    pub initial_peers: Vec<Url>,
    /// How long a dead agent stays in the registry.
    pub deregister_after: Duration,
}

impl GossipConfig {
    /// Reads the flags.
    ///
    /// # Errors
    /// One is malformed, or the port is to use TLS.
    pub fn from_settings(settings: &Settings, config: &Config) -> Result<GossipConfig, Failure> {
        let advertised = config.ports.advertised_url(LISTENER);
        if advertised.is_some_and(|url| url.is_secure) {
            return Err(Failure::new("gossip uses UDP, so it cannot use tls://")
                .next(format_args!("--listen {LISTENER}=HOST:PORT --{KEY_FLAG} FILE encrypts it")));
        }
        Ok(GossipConfig {
            key_file: Some(settings.text(KEY_FLAG)).filter(|path| !path.is_empty()).map(PathBuf::from),
            advertised: advertised.map(|url| url.address.to_string()).unwrap_or_default(),
            initial_peers: config.members.all.values().flatten().cloned().collect(),
            deregister_after: settings.duration("agent-deregister-after")?,
        })
    }
}
