//! What the fuzz targets reach of a server's settings: each function panics if a claim does not hold.

use std::collections::BTreeMap;

use super::config::Config;
use super::data_dir::DataDir;
use super::file;
use super::settings::Settings;
use super::url::Url;
use report::failure::Failure;

/// Reads the flags that are left to the models and services.
pub type ReadRest = fn(&Settings, &Config);

/// A configuration file's settings make a configuration or are refused.
///
/// # Panics
/// As said.
pub fn config_file(text: &str, read_rest: ReadRest) {
    let Ok(in_file) = file::parse("f.yaml", text) else { return };
    check(Settings::merge(&BTreeMap::new(), &BTreeMap::new(), Some(in_file)), read_rest);
}

/// URLs are written as they mean, and mean the same when read again.
///
/// # Panics
/// As said.
pub fn urls(text: &str) {
    let Ok(urls) = Url::parse_list(text, "--x") else { return };
    let written: Vec<_> = urls.iter().map(Url::to_string).collect();
    let again = Url::parse_list(&written.join(","), "--x");
    assert_eq!(again.ok(), Some(urls));
}

/// Flags and variables make a configuration or are refused.
///
/// # Panics
/// The configuration contradicts itself.
pub fn given(
    flags: &BTreeMap<&'static str, String>,
    variables: &BTreeMap<String, String>,
    read_rest: ReadRest,
) {
    check(Settings::merge(flags, variables, None), read_rest);
}

fn check(settings: Result<Settings, Failure>, read_rest: ReadRest) {
    let Ok(settings) = settings else { return };
    let Ok(config) = Config::from_settings(&settings, &DataDir::unused(&settings)) else { return };
    read_rest(&settings, &config);
    assert!(config.members.all.contains_key(&config.members.name));
    assert!(config.members.all.values().all(|urls| !urls.is_empty()));
    assert!(!config.listen_client.is_empty() && !config.listen_peer.is_empty());
    assert!(config.heartbeat < config.election_timeout);
}
