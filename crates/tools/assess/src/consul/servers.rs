//! Consul's servers as nodes. Programs that use the server on their machine need a member that is a node too.

use migrate::{Consul, ConsulNode};
use serde_json::Value;

use crate::assessment::{Assessment, Finding};
use crate::guard::Guard;

const PORT_NAME: &str = "consul.node";
const ADVICE: &str = "its machine needs a member with --listen consul.node, or an agent, of the same node name; the client port will not do";

/// Adds the flags that make each member a node, whose port is guarded as the source is.
pub(super) fn plan(guard: Guard, assessment: &mut Assessment) {
    assessment.member_flags.extend([
        "--listen gossip=0.0.0.0:8301 --gossip-key-file GOSSIP_KEY_FILE".to_owned(),
        Guard { is_local: true, ..guard }.listen_flag(PORT_NAME, if guard.uses_tls { 8501 } else { 8500 }),
    ]);
}

/// Reports the instances and sessions on the servers' nodes.
pub(super) async fn examine(consul: &Consul, nodes: &[ConsulNode], assessment: &mut Assessment) {
    let mut listings: [Vec<Value>; 2] = Default::default();
    for (path, listing) in ["catalog/service/consul", "session/list"].into_iter().zip(&mut listings) {
        match consul.get::<Option<Vec<Value>>>(path).await {
            Ok(found) => *listing = found.unwrap_or_default(),
            Err(failure) => {
                assessment.not_seen(format_args!("what uses Consul's servers: {}", failure.what()))
            }
        }
    }
    let [servers, sessions] = listings;
    check(&servers, nodes, &sessions, assessment);
}

fn check(servers: &[Value], nodes: &[ConsulNode], sessions: &[Value], assessment: &mut Assessment) {
    let instances =
        nodes.iter().flat_map(|node| node.services.iter().map(|_| ("service", &node.record["Node"])));
    for (kind, node) in instances.chain(sessions.iter().map(|session| ("session", &session["Node"]))) {
        if servers.iter().any(|server| server["Node"] == *node) {
            assessment.warn(Finding::new(kind, "on a server", ADVICE).at(node.as_str().unwrap_or_default()));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_services_and_sessions_of_servers_are_reported() {
        let on = |name| json!({ "Node": name });
        let nodes = ["app1", "server1"].map(|name| ConsulNode {
            record: on(name),
            services: vec![json!({ "ID": "a" }), json!({ "ID": "b" })],
            checks: Vec::new(),
        });
        let mut assessment = Assessment::empty();
        check(&["server1", "server2"].map(on), &nodes, &["app1", "server2"].map(on), &mut assessment);
        assert_eq!(
            Vec::from_iter(assessment.warnings.iter().map(Finding::to_string)),
            [
                format!("service on a server: {ADVICE} (seen 2 times, first in \"server1\")"),
                format!("session on a server: {ADVICE} (in \"server2\")"),
            ]
        );
    }
}
