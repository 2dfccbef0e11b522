//! Names the ports on the network that ask for no login and no certificate.

use std::collections::{BTreeMap, BTreeSet};

use crate::doctor::facts::{Facts, Finding};

const ABOUT: &str = "access";

pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(ports) = list(facts, false) {
        let what = format!("open to the network, without a login or a certificate: {ports}");
        let next = "unless a firewall guards them: turn authentication on, and remove auth=none; or require client certificates";
        findings.push(Finding::risk(ABOUT, what, next));
    }
    if let Some(ports) = list(facts, true) {
        let what = format!("on the network, but in protected mode, which refuses other machines: {ports}");
        let next = "to serve other machines, turn authentication on, or set the keyspace's port-auth=none, or add ?auth=none to the address in --listen";
        findings.push(Finding::risk(ABOUT, what, next));
    }
    findings
}

/// Each port's name, with the members that have it.
fn list(facts: &Facts, is_protected: bool) -> Option<String> {
    let mut members = BTreeMap::<_, BTreeSet<_>>::new();
    for (member, state) in facts.answering() {
        for port in state.told.exposed_ports.iter().filter(|port| port.is_protected == is_protected) {
            members.entry(port.name.as_str()).or_default().insert(member.name.as_str());
        }
    }
    let describe = |(port, members): (&str, BTreeSet<&str>)| {
        format!("the {port} port of {}", Vec::from_iter(members).join(", "))
    };
    (!members.is_empty()).then(|| members.into_iter().map(describe).collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests {
    use api_types::member_status::ExposedPort;

    use super::*;
    use crate::doctor::facts::testing::{change, healthy};

    #[test]
    fn each_open_port_is_named_with_its_members() {
        let mut facts = healthy();
        assert!(findings(&facts).is_empty());
        let port = |name: &str, is_protected| ExposedPort { name: name.to_owned(), is_protected };
        change(&mut facts, 1, |state| {
            state.told.exposed_ports = vec![port("client", false), port("redis", true)]
        });
        change(&mut facts, 2, |state| {
            state.told.exposed_ports = vec![port("client", false), port("memcached", false)]
        });
        let [open, protected] = &findings(&facts)[..] else { panic!("{:?}", findings(&facts)) };
        assert!(open.what.ends_with("the client port of n1, n2; the memcached port of n2"), "{}", open.what);
        assert!(
            protected.what.ends_with("refuses other machines: the redis port of n1"),
            "{}",
            protected.what
        );
    }
}
