//! What describes a machine's node, in an agent and in a member.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use registry_catalog::Node;
use registry_service::{Definitions, ReadDefinitions, Registry};
use report::failure::Failure;
use tokio::signal::unix::{SignalKind, signal};

use crate::Files;

/// A machine, and the files that define its services.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Its name in the registry.
    pub name: String,
    /// The zone of its instances, unless they name their own.
    pub zone: Option<String>,
    /// Consul's configuration files, and directories of them.
    pub files: Vec<PathBuf>,
    /// Whether those may have script checks.
    pub allows_scripts: bool,
}

impl Machine {
    /// Checks the files.
    ///
    /// # Errors
    /// One cannot be read, or is invalid.
    pub fn check_files(&self) -> Result<(), Failure> {
        self.read_files().map(drop).map_err(Failure::new)
    }

    /// Its node, whose address is the default for its instances.
    pub fn node(&self, address: IpAddr) -> Node {
        Node {
            name: self.name.clone(),
            address: address.to_string(),
            meta: self.zone.iter().map(|zone| ("zone".to_owned(), zone.clone())).collect(),
            ..Node::default()
        }
    }

    /// A function that reads the files, and logs their warnings.
    pub fn reader(&self) -> ReadDefinitions {
        let machine = self.clone();
        Arc::new(move || {
            let (definitions, warnings) = machine.read_files()?;
            for warning in warnings {
                tracing::warn!("{warning}");
            }
            Ok(definitions)
        })
    }

    fn read_files(&self) -> Result<(Definitions, Vec<String>), String> {
        Files::read(&self.files)?.into_definitions(&self.name, self.allows_scripts)
    }
}

/// Reads the files again at each SIGHUP, until it is dropped.
///
/// # Errors
/// The signal cannot be handled.
#[expect(clippy::disallowed_methods, reason = "a simulated process never gets this signal")]
pub async fn reload_on_hangup(registry: &Registry) -> Result<(), Failure> {
    let mut hangups = signal(SignalKind::hangup())
        .map_err(|error| Failure::new(format_args!("cannot listen for SIGHUP: {error}")))?;
    while hangups.recv().await.is_some() {
        match registry.reload().await {
            Ok(()) => tracing::info!("reloaded the configuration"),
            Err(error) => tracing::error!("the old configuration stays in force: {error}"),
        }
    }
    Ok(())
}
