//! Gives the registry's parsers what an import would send them.

use migrate::{Consul, ConsulNode};
use registry_service::Definitions;
use registry_service::compatibility::check_registration;
use serde_json::{Value, json};

use super::servers;
use crate::assessment::{Assessment, Finding, excerpt};

/// The catalog has the type of a check, but not its definition. This is a field that each of the rarer types needs.
const CHECK_FIELDS: [(&str, &str); 5] = [
    ("alias", "AliasService"),
    ("docker", "DockerContainerID"),
    ("h2ping", "H2PING"),
    ("os_service", "OSService"),
    ("udp", "UDP"),
];

/// The registry holds a row parsed, and in its indexes.
const MEMORY_FACTOR: usize = 2;

/// Returns about how much memory the catalog takes.
pub(super) async fn examine(consul: &Consul, assessment: &mut Assessment) -> u64 {
    match migrate::read_catalog(consul).await {
        Ok(nodes) => {
            servers::examine(consul, &nodes, assessment).await;
            nodes.iter().map(|node| check(node, assessment) as u64).sum()
        }
        Err(failure) => {
            assessment.errors.push(failure);
            0
        }
    }
}

fn check(node: &ConsulNode, assessment: &mut Assessment) -> usize {
    let text = |record: &Value, field: &str| record[field].as_str().unwrap_or_default().to_owned();
    let mut bytes = 0;
    for service in node.services.iter().map(Some).chain([None]) {
        let (body, name) =
            (node.registration(service), service.map_or(text(&node.record, "Node"), |it| text(it, "ID")));
        bytes += MEMORY_FACTOR * body.to_string().len();
        let finding = match service.map(|service| (text(service, "Kind"), &service["Connect"]["Native"])) {
            Some((kind, _)) if !kind.is_empty() => {
                Some(Finding::new("service", excerpt(kind), "Althing has no service mesh"))
            }
            Some((_, native)) if *native == true => {
                Some(Finding::new("service", "connect-native", "Althing has no service mesh"))
            }
            // The rest of the message may quote the field's value.
            _ => check_registration(body).err().map(|error| {
                Finding::new(
                    "field",
                    excerpt(error.message.split(':').next().unwrap_or_default()),
                    "the registry refuses it",
                )
            }),
        };
        finding.into_iter().for_each(|finding| assessment.block(finding.at(&name)));
    }
    for check in &node.checks {
        if let Some((kind, _)) =
            CHECK_FIELDS.iter().find(|(kind, field)| check["Type"] == *kind && is_refused(field))
        {
            assessment.block(Finding::new("check", kind, "no agent can run it").at(text(check, "CheckID")));
        }
    }
    for check in node.external_probes() {
        let detail = "nobody runs a check that is defined in the catalog, as consul-esm does";
        assessment.block(Finding::new("check", "Definition", detail).at(text(check, "CheckID")));
    }
    bytes
}

fn is_refused(field: &str) -> bool {
    let mut check = json!({ "Name": "probe", "TTL": "10s" });
    check[field] = "probe".into();
    Definitions::new("probe", true).add_check(check, "").is_err()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_registry_refuses_is_named_by_its_field_or_type() {
        let node = ConsulNode {
            record: json!({ "Node": "app1", "Address": "10.0.0.1" }),
            services: vec![
                json!({ "ID": "web", "Service": "web", "Kind": "" }),
                json!({ "ID": "proxy", "Service": "proxy", "Kind": "connect-proxy" }),
                json!({ "ID": "local", "Service": "local", "SocketPath": "/run/secret" }),
            ],
            checks: vec![
                json!({ "CheckID": "a", "ServiceID": "web", "Type": "http" }),
                json!({ "CheckID": "b", "ServiceID": "web", "Type": "alias" }),
            ],
        };
        let mut assessment = Assessment::empty();
        check(&node, &mut assessment);
        assert_eq!(assessment.names(), "connect-proxy, Service.SocketPath, alias; ");
        assert!(!is_refused("Notes"));
    }
}
