//! `--listen consul.node=HOST:PORT`, and the flags that go with it.

use std::path::PathBuf;

use config::ports::CONSUL_NODE;
use config::settings::Settings;
use config::{Config, values};
use registry_agent::name::{host_name, parse_name};
use registry_agent::{Files, Machine, Setting};
use registry_gossip::{LISTENER, PORT};
use report::failure::Failure;

const NAME: &str = "consul-node-name";
const FILES: &str = "consul-config-dir";
const SCRIPTS: &str = "enable-local-script-checks";

/// `None` without the port.
pub fn from_settings(settings: &Settings, config: &Config) -> Result<Option<Machine>, Failure> {
    let files: Vec<PathBuf> = values::list(settings.text(FILES)).map(PathBuf::from).collect();
    let allows_scripts = settings.is_on(SCRIPTS)?;
    if config.ports.advertised_url(CONSUL_NODE).is_none() {
        let flags =
            [(NAME, !settings.text(NAME).is_empty()), (FILES, !files.is_empty()), (SCRIPTS, allows_scripts)];
        return match flags.into_iter().find(|(_, is_set)| *is_set) {
            Some((flag, _)) => Err(Failure::new(format_args!(
                "{} is for a member that is a Consul node",
                settings.cite(flag)
            ))
            .next(format_args!("add --listen {CONSUL_NODE}=127.0.0.1:8500, or leave it out"))),
            None => Ok(None),
        };
    }
    if config.ports.advertised_url(LISTENER).is_none() {
        return Err(Failure::new(format_args!(
            "--listen {CONSUL_NODE} needs gossip, which tells whether a node is alive"
        ))
        .next(format_args!("give every member --listen {LISTENER}=HOST:{PORT}")));
    }
    let machine = Machine { name: name(settings, &files)?, zone: config.zone.clone(), files, allows_scripts };
    machine.check_files()?;
    Ok(Some(machine))
}

/// As in Consul: the flag, else `node_name` in the files, else the host name.
fn name(settings: &Settings, files: &[PathBuf]) -> Result<String, Failure> {
    if !settings.text(NAME).is_empty() {
        return parse_name(settings.text(NAME)).map_err(|why| settings.invalid(NAME, why, "app1"));
    }
    let found = match Files::read(files).map_err(Failure::new)?.node_name {
        Some(Setting { text, origin }) => parse_name(&text).map_err(|why| format!("{origin}: {why}")),
        None => host_name(),
    };
    found.map_err(|why| Failure::new(why).next(format_args!("--{NAME} NAME")))
}
