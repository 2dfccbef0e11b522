//! Tells the user how to reach a keyspace whose ports a command has changed.

use api_types::keyspace::{AddressInfo, KeyspaceInfo, UnopenedPort};
use report::failure::{Failure, Outcome};
use report::output;

use crate::connect::Client;

/// The change was made, and has not taken effect everywhere.
const PARTIAL_EXIT_CODE: u8 = 3;

/// Prints what to paste into a client's configuration, unless the output is JSON, and names the members that lack a port.
///
/// # Errors
/// A member cannot listen.
pub fn report(client: &Client, keyspace: &KeyspaceInfo) -> Outcome {
    if !client.json {
        connection_lines(keyspace).into_iter().try_for_each(output::line)?;
    }
    let (unbound, others): (Vec<_>, Vec<_>) =
        keyspace.unopened_ports.iter().partition(|port| port.state == UnopenedPort::UNBOUND);
    others.into_iter().map(describe).for_each(output::warning);
    if unbound.is_empty() {
        return Ok(());
    }
    let name = &keyspace.name;
    let flag = if unbound.iter().all(|port| port.sentinel) { "--sentinel-port" } else { "--port" };
    let causes = Vec::from_iter(unbound.into_iter().map(describe)).join("\n  ");
    Err(Failure::new(format_args!("keyspace {name} is not open on every member:\n  {causes}"))
        .next(format_args!(
            "free the port, which the member then takes; or althing keyspace update {name} {flag} N"
        ))
        .exit_code(PARTIAL_EXIT_CODE))
}

/// `port on n2: CAUSE`.
pub fn describe(UnopenedPort { member, sentinel, cause, .. }: &UnopenedPort) -> String {
    format!("{}port on {}: {cause}", if *sentinel { "Sentinel's " } else { "" }, member.label())
}

fn connection_lines(keyspace: &KeyspaceInfo) -> Vec<String> {
    let ports = current(keyspace, false);
    let Some(first) = ports.first() else { return Vec::new() };
    let secure = |port: &AddressInfo| if port.tls { "s" } else { "" };
    let list = |ports: &[&AddressInfo]| {
        let addresses = Vec::from_iter(ports.iter().map(|port| port.address.as_str())).join(",");
        format!("{addresses}{}", if ports.iter().all(|port| port.tls) { " (TLS)" } else { "" })
    };
    let urls = |scheme: &str| {
        Vec::from_iter(ports.iter().map(|port| format!("{scheme}{}://{}", secure(port), port.address)))
    };
    match (keyspace.model.as_str(), keyspace.name.as_str()) {
        ("etcd", _) => vec![format!("endpoints: {}", urls("http").join(","))],
        ("zookeeper", _) => vec![format!("connect string: {}", list(&ports))],
        ("redis", "memcached") => vec![format!("servers: {}", list(&ports))],
        (model, name) => {
            let labelled =
                ports.iter().zip(urls("redis")).map(|(port, url)| format!("{}: {url}", port.member.label()));
            let mut lines = Vec::from_iter(labelled);
            let sentinels = current(keyspace, true);
            if keyspace.groups.len() > 1 {
                lines.push(format!(
                    "it is a Redis Cluster: give a cluster client any of these, such as {}",
                    first.address
                ));
            } else if model == "redis" {
                let sentinels = if sentinels.is_empty() { &ports } else { &sentinels };
                lines.push(format!("Sentinels of the master {name}: {}", list(sentinels)));
            }
            lines
        }
    }
}

/// By the members' names. A member that has not acted on a change still advertises its earlier port, which is left out.
fn current(keyspace: &KeyspaceInfo, sentinel: bool) -> Vec<&AddressInfo> {
    let is_outdated = |port: &&AddressInfo| {
        let mut unopened = keyspace.unopened_ports.iter().filter(|it| it.state != UnopenedPort::OVERRIDDEN);
        unopened.any(|it| it.sentinel == sentinel && it.member.id == port.member.id)
    };
    let all = if sentinel { &keyspace.sentinel_addresses } else { &keyspace.addresses };
    let mut ports = Vec::from_iter(all.iter().filter(|port| !is_outdated(port)));
    ports.sort_by_key(|port| (port.member.label().len(), port.member.label()));
    ports
}
