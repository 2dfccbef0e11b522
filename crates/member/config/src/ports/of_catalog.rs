//! Turns a port of the catalog into the `--listen` that it stands for, so that both kinds have the same rules.

use keyspaces::Catalog;
use keyspaces::ports::{Login, Port};
use serving::login::PortAuth;

use super::options::PortOptions;
use super::{NamedAddress, Ports, demands_tls};
use crate::url::{Address, Url};

/// What the catalog's ports take from the client port. They are reachable from where it is, and from nowhere else.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientHosts {
    listened: Vec<String>,
    advertised: Option<String>,
    is_secure: bool,
}

impl ClientHosts {
    pub(super) fn new(listeners: &[Url], advertised: &[Url]) -> ClientHosts {
        let mut listened = Vec::new();
        for host in listeners.iter().filter_map(host_of) {
            if !listened.contains(&host) {
                listened.push(host);
            }
        }
        // A wildcard covers the other hosts, and could not be bound beside them.
        if let Some(wildcard) = listeners.iter().find(|url| url.is_wildcard()).and_then(host_of) {
            listened = vec![wildcard];
        }
        let named = advertised.iter().filter(|url| !url.is_wildcard()).find_map(host_of);
        let advertised = named.or_else(|| listened.first().cloned());
        ClientHosts { listened, advertised, is_secure: demands_tls(listeners) }
    }
}

impl Ports {
    /// Whether `--listen` names a port. That takes precedence over the catalog's port of the same name.
    pub fn has(&self, name: &str) -> bool {
        self.listen.iter().any(|port| port.name == name)
    }

    /// The ports of a member that has only `port`, under `number`. There are none if the client port has no TCP address.
    #[must_use]
    pub fn only(&self, port: &Port, number: u16) -> Ports {
        let ClientHosts { listened, advertised, is_secure } = &self.client_hosts;
        let auth = match port.login {
            Login::Cluster => PortAuth::Cluster,
            Login::Required => PortAuth::Required,
            Login::None => PortAuth::None,
        };
        let at = |host: &String| NamedAddress {
            name: port.name.clone(),
            url: Url {
                is_secure: *is_secure && !port.is_plaintext,
                address: Address::Tcp { host: host.clone(), port: number },
            },
            options: PortOptions::with_auth(auth),
        };
        Ports {
            listen: listened.iter().map(at).collect(),
            advertise: advertised.iter().map(at).collect(),
            ..self.clone()
        }
    }

    /// These ports and those of `catalog`, whether or not they are open. It is for their demands: the numbers lack the member's offset.
    #[must_use]
    pub fn with_catalog(&self, catalog: &Catalog) -> Ports {
        let mut all = self.clone();
        for port in catalog.ports().filter(|port| !self.has(&port.name)) {
            all.listen.extend(self.only(&port, port.number).listen);
        }
        all
    }
}

fn host_of(url: &Url) -> Option<String> {
    match &url.address {
        Address::Tcp { host, .. } => Some(host.clone()),
        Address::Unix(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::Settings;

    #[test]
    fn a_port_of_the_catalog_has_the_client_ports_hosts_and_tls() {
        let settings = Settings::of(&[("cert-file", "c"), ("key-file", "k")], &[], "").unwrap();
        let advertised = Url::parse_list("https://db1:2379", "").unwrap();
        for (listeners, is_plaintext, expected) in [
            (
                "https://10.0.0.1:2379,http://127.0.0.1:2379",
                false,
                "https://10.0.0.1:7 https://127.0.0.1:7 https://db1:7",
            ),
            ("https://10.0.0.1:2379", true, "http://10.0.0.1:7 http://db1:7"),
            ("http://127.0.0.1:2379,http://0.0.0.0:2479", false, "http://0.0.0.0:7 http://db1:7"),
        ] {
            let ports =
                Ports::from_settings(&settings, &Url::parse_list(listeners, "").unwrap(), &advertised)
                    .unwrap();
            let (name, model) = ("cache".to_owned(), "redis".to_owned());
            let only = ports.only(&Port { name, model, number: 6, is_plaintext, login: Login::Cluster }, 7);
            let urls = only.listen.iter().chain(&only.advertise).map(|port| port.url.to_string());
            assert_eq!(Vec::from_iter(urls).join(" "), expected);
        }
    }
}
