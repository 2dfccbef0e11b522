//! `althing serve --check`: what a start would refuse, as far as that shows without writing a file or listening on a socket.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;

use built_in::Options;
use config::settings::Settings;
use config::url::{Address, Url};
use config::{Config, configure, values};
use destination::Destination;
use process_kit::logging;
use report::escape::controls;
use report::failure::{Failure, Outcome};
use report::output;
use rustix::fs::{Access, access};
use types::with_sources;

use super::first_start::Pending;
use super::restore_from::Restore;

/// Prints the warnings that a start would log, and whether the configuration is valid.
///
/// # Errors
/// It is not.
pub fn check(mut settings: Settings) -> Outcome {
    let checked =
        configure(&mut settings).and_then(|config| check_config(&settings, &config).map(|()| config));
    settings.warnings().iter().for_each(output::warning);
    output::line(format_args!("{}: the configuration is valid", controls(checked?.members.name)))
}

fn check_config(settings: &Settings, config: &Config) -> Result<(), Failure> {
    check_logging(settings)?;
    let options = Options::from_settings(settings, config)?;
    Pending::find(settings, config)?;
    Restore::find(settings, config)?.map_or(Ok(()), |restore| restore.check_source(config))?;
    check_listeners(config)?;
    check_data(settings, config)?;
    config::check::credentials(config)?;
    check_gossip_key(config, &options)?;
    if config.ports.advertised_url(built_in::options::gateway::NAME).is_some() {
        config::check::dialing(options.gateway.backend_tls)?;
    }
    if let Some(backup) = &config.backup
        && let Some(lack) = Destination::check(&backup.destination)?
    {
        settings.warn(format!(
            "{} would wait if its cluster is new, and write no backups: {}",
            config.members.name,
            with_sources(&lack)
        ));
    }
    Ok(())
}

pub(crate) fn check_logging(settings: &Settings) -> Result<(), Failure> {
    let level = if settings.is_on("debug")? { "debug" } else { settings.text("log-level") };
    let outputs: Vec<_> = values::list(settings.text("log-outputs")).collect();
    for file in logging::check(level, settings.text("log-format"), &outputs)?.into_iter().map(Path::new) {
        let target = if file.exists() { file } else { directory_of(file) };
        check_writable(target, &settings.cite("log-outputs"))?;
    }
    Ok(())
}

pub(crate) fn check_listeners(config: &Config) -> Result<(), Failure> {
    let of_clients = config.listen_client.iter().map(|(url, _)| url);
    let of_ports = config.ports.listen.iter().map(|port| &port.url);
    let urls: Vec<&Url> = of_clients.chain(&config.listen_peer).chain(of_ports).collect();
    for url in &urls {
        if let Address::Unix(path) = &url.address {
            check_writable(directory_of(Path::new(path)), &url.to_string())?;
        }
        if let Some(other) = urls.iter().find(|other| !config.reuse_port && covers(url, other)) {
            return Err(Failure::new(format_args!("{} includes {}", url.address, other.address))
                .next("give each of them a port of its own"));
        }
    }
    Ok(())
}

/// Whether `wildcard` is `0.0.0.0` or `[::]`, and `other` is a single IP address of the same family and port.
fn covers(wildcard: &Url, other: &Url) -> bool {
    let socket = |url: &Url| url.address.to_string().parse::<SocketAddr>().ok();
    socket(wildcard).zip(socket(other)).is_some_and(|(wide, narrow)| {
        let has_same_port = wide.port() != 0 && wide.port() == narrow.port();
        has_same_port && wide.ip().is_unspecified() && wide.is_ipv4() == narrow.is_ipv4() && wide != narrow
    })
}

fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|it| *it != Path::new("")).unwrap_or(Path::new("."))
}

fn check_data(settings: &Settings, config: &Config) -> Result<(), Failure> {
    let (directory, cited) = (Path::new(".").join(&config.data_dir), settings.cite("data-dir"));
    // A start creates what is missing below the nearest directory.
    let nearest = directory.ancestors().find(|path| path.exists()).unwrap_or(&directory);
    if !nearest.is_dir() {
        return Err(Failure::new(format_args!("{cited}: {} is not a directory", nearest.display())));
    }
    check_writable(nearest, &cited)?;
    if node::stored_token(&config.data_dir).is_some_and(|stored| stored != config.token) {
        let (token, directory) = (settings.cite("initial-cluster-token"), config.data_dir.display());
        return Err(Failure::new(format_args!(
            "{directory} holds a member of a cluster with another token than {token}"
        )));
    }
    member::check_keys(&config.data_dir, config.encryption.as_ref())
}

fn check_gossip_key(config: &Config, options: &Options) -> Result<(), Failure> {
    for port in config.ports.listen.iter().filter(|port| port.name == registry_gossip::LISTENER) {
        let address = port.url.address.to_string();
        let found =
            address.to_socket_addrs().map_err(|error| Failure::new(format_args!("{address}: {error}")))?;
        for socket in found {
            registry_gossip::keyring(options.gossip.key_file.as_deref(), socket.ip())?;
        }
    }
    Ok(())
}

pub(crate) fn check_writable(path: &Path, cited: &str) -> Result<(), Failure> {
    access(path, Access::WRITE_OK).map_err(|error| {
        Failure::new(format_args!("{cited}: cannot write to {}: {error}", path.display()))
            .next("mend that, or run the check as the user that the member runs as")
    })
}
