//! What each keyspace's ports demand.
//!
//! A member goes by its own ports for a keyspace. If it has none, it goes by those of the other members. They publish their demands among
//! their addresses in the catalog, under the name `KEYSPACE.demands`, which no port can have.

use std::collections::BTreeMap;

use config::ports::Ports;
use keyspaces::{Catalog, Keyspace, ListenerAddress, SYSTEM};
use serving::login::{PortAuth, PortDemands};
use types::NodeId;

const DEMANDS_SUFFIX: &str = ".demands";

/// The models whose ports speak Redis' protocol, and the one keyspace of such a model whose port does not.
const REDIS_MODELS: [&str; 2] = ["redis", "eventual"];
const MEMCACHED: &str = "memcached";

/// The keyspace option that demands a login on every port that does not say otherwise.
const AUTH_OPTION: &str = "auth";

/// By name, the demands of each address of the keyspaces that have no address for everybody.
pub(super) type ClosedKeyspaces = BTreeMap<String, Vec<PortDemands>>;

/// What `member` publishes in the catalog: where its ports are, and the demands of those that have any.
pub(crate) fn published(ports: &Ports, member: NodeId) -> Vec<ListenerAddress> {
    let mut rows = ports.advertised(member);
    for (name, all) in own(ports) {
        if all.iter().all(|demands| *demands == PortDemands::default()) {
            continue;
        }
        let address = all.into_iter().map(encode).collect::<Vec<_>>().join(",");
        rows.push(ListenerAddress {
            member,
            listener: format!("{name}{DEMANDS_SUFFIX}"),
            address,
            is_tls: false,
        });
    }
    rows
}

/// What an address demands once the model and the options of its keyspace count too.
pub(crate) fn effective(mut demands: PortDemands, keyspace: &Keyspace) -> PortDemands {
    if demands.auth == PortAuth::Cluster && requires_login(keyspace) {
        demands.auth = PortAuth::Required;
    }
    let speaks_redis = REDIS_MODELS.contains(&keyspace.model.as_str()) && keyspace.name != MEMCACHED;
    if speaks_redis { demands.in_protected_mode() } else { demands }
}

/// The keyspaces that the member `me` must guard. `default` and `system` are not among them: the client port is their own.
pub(super) fn closed(ports: &Ports, catalog: &Catalog, me: NodeId) -> ClosedKeyspaces {
    let ports = ports.with_catalog(catalog);
    let (own, others) = (own(&ports), of_others(catalog, me));
    let mut closed = ClosedKeyspaces::new();
    for keyspace in catalog.keyspaces().iter().filter(|keyspace| keyspace.name != SYSTEM) {
        let name = keyspace.name.as_str();
        let all: Vec<_> = match own.get(name).or_else(|| others.get(name)) {
            Some(written) => written.iter().map(|demands| effective(*demands, keyspace)).collect(),
            None if requires_login(keyspace) => vec![effective(PortDemands::default(), keyspace)],
            None => continue,
        };
        if !all.iter().any(|demands| demands.are_open_to_network(false)) {
            closed.insert(keyspace.name.clone(), all);
        }
    }
    closed
}

fn requires_login(keyspace: &Keyspace) -> bool {
    keyspace.options.get(AUTH_OPTION).is_some_and(|value| value == "required")
}

fn own(ports: &Ports) -> BTreeMap<&str, Vec<PortDemands>> {
    let mut own = BTreeMap::<_, Vec<_>>::new();
    for (port, demands) in ports.demands() {
        own.entry(port.name.as_str()).or_default().push(demands);
    }
    own
}

fn of_others(catalog: &Catalog, me: NodeId) -> BTreeMap<&str, Vec<PortDemands>> {
    let mut by_port = BTreeMap::new();
    for row in catalog.addresses().iter().filter(|row| row.member != me) {
        match row.listener.strip_suffix(DEMANDS_SUFFIX) {
            Some(name) => {
                _ = by_port.insert((name, row.member), row.address.split(',').map(decode).collect())
            }
            None => {
                _ = by_port
                    .entry((row.listener.as_str(), row.member))
                    .or_insert_with(|| vec![PortDemands::default()])
            }
        }
    }
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for ((name, _), demands) in by_port {
        by_name.entry(name).or_default().extend(demands);
    }
    by_name
}

fn encode(demands: PortDemands) -> String {
    let words = [
        (demands.auth == PortAuth::None, "no-login"),
        (demands.auth == PortAuth::Required, "login"),
        (demands.certificate, "certificate"),
        (demands.own_machine, "own-machine"),
    ];
    words.iter().filter(|(applies, _)| *applies).map(|(_, word)| *word).collect::<Vec<_>>().join(" ")
}

fn decode(text: &str) -> PortDemands {
    let mut demands = PortDemands::default();
    for word in text.split_whitespace() {
        match word {
            "no-login" => demands.auth = PortAuth::None,
            "certificate" => demands.certificate = true,
            "own-machine" => demands.own_machine = true,
            // Also for a later release's word: a demand that this member cannot check must close.
            _ => demands.auth = PortAuth::Required,
        }
    }
    demands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn published_demands_are_read_back_and_unknown_ones_close() {
        for auth in [PortAuth::Cluster, PortAuth::None, PortAuth::Required] {
            for (certificate, own_machine) in [(false, false), (false, true), (true, false), (true, true)] {
                let demands = PortDemands { auth, certificate, own_machine };
                assert_eq!(decode(&encode(demands)), demands);
            }
        }
        assert_eq!(decode("no-login kerberos").auth, PortAuth::Required);
    }
}
