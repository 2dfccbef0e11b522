//! Whether a running member's configuration, and the files that it names, would still start it.
//!
//! Each request for the status runs this, so it leaves out the parts of `serve --check` that resolve names or visit every replica.

use std::net::Ipv4Addr;
use std::path::Path;

use built_in::Options;
use config::settings::Settings;
use config::{Config, flags};
use member::Rehearsal;
use report::failure::Failure;

use crate::check::{check_listeners, check_logging, check_writable};

/// `None` if a setting comes from a pipe or a device, which cannot be read twice.
pub fn of(settings: &Settings, running: &Config) -> Option<Rehearsal> {
    let named = flags::all().filter(|flag| flag.name.ends_with("-file")).map(|flag| settings.text(flag.name));
    let token_keys = settings.text("auth-token").split([',', '=']).skip(1);
    let mut files = named.chain(token_keys).chain(settings.file.as_deref()).map(Path::new);
    if files.any(|file| file.exists() && !file.is_file()) {
        return None;
    }
    let sources = settings.sources();
    let running = running.clone();
    Some(Box::new(move || rehearse(&sources.gather()?, &running)))
}

fn rehearse(settings: &Settings, running: &Config) -> Result<(), Failure> {
    let config = config::check::restart(settings, running)?;
    let options = Options::from_settings(settings, &config)?;
    check_logging(settings)?;
    check_listeners(&config)?;
    check_writable(&config.data_dir.join("member/log"), &settings.cite("data-dir"))?;
    if config.ports.advertised_url(registry_gossip::LISTENER).is_some() {
        registry_gossip::keyring(options.gossip.key_file.as_deref(), Ipv4Addr::LOCALHOST.into())?;
    }
    if config.ports.advertised_url(built_in::options::gateway::NAME).is_some() {
        config::check::named_files(options.gateway.backend_tls)?;
    }
    Ok(())
}
