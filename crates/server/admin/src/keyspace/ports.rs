//! What the API says about a keyspace's ports.

use api_types::keyspace::{AddressInfo, UnopenedPort};
use keyspaces::ports::PortState;
use keyspaces::{Catalog, Keyspace};
use node::MemberInfo;

use super::placement::member_name;

/// Where the members advertise the port called `listener`.
pub(super) fn addresses(catalog: &Catalog, listener: &str, members: &[MemberInfo]) -> Vec<AddressInfo> {
    let rows = catalog.addresses().iter().filter(|row| row.listener == listener);
    rows.map(|row| AddressInfo {
        member: member_name(row.member, members),
        address: row.address.clone(),
        tls: row.is_tls,
    })
    .collect()
}

pub(super) fn unopened(catalog: &Catalog, keyspace: &Keyspace, members: &[MemberInfo]) -> Vec<UnopenedPort> {
    let mut unopened = Vec::new();
    for port in keyspace.ports() {
        for member in members {
            let (state, cause) = match catalog.port_state(member.id, &port) {
                Some(PortState::Open) => continue,
                Some(PortState::Unbound(cause)) => (UnopenedPort::UNBOUND, cause),
                Some(PortState::Overridden) => (
                    UnopenedPort::OVERRIDDEN,
                    format!("its --listen has {}, whose address and options take precedence", port.name),
                ),
                Some(PortState::Deferred) => {
                    (UnopenedPort::PENDING, "it opens once the member serves clients".to_owned())
                }
                None => {
                    (UnopenedPort::PENDING, "the member has not confirmed it, and may be down".to_owned())
                }
            };
            let (member, sentinel) = (member_name(member.id, members), port.name != keyspace.name);
            unopened.push(UnopenedPort { member, sentinel, state: state.to_owned(), cause });
        }
    }
    unopened
}
