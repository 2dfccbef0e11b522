//! The ports that a keyspace's options ask every member to open.
//!
//! ```text
//!   options: port, sentinel-port ──▶ each member binds its number ──▶ its rows among the addresses: where it listens, or why not
//! ```
//!
//! Invariants:
//! - NoClash: the catalog takes no number that is known to be in use on a member's machine.
//! - StableNumbers: a member's number does not change because another member joins or leaves.
//!
//! Not here: sockets (`member`), and the ports of `--listen`, which each member only advertises.

mod numbers;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use types::NodeId;

pub use self::numbers::Site;
use crate::catalog::{Catalog, ListenerAddress};
use crate::keyspace::{Keyspace, SYSTEM, Spec};

/// The number of the port that speaks the keyspace's protocol.
pub const PORT_OPTION: &str = "port";
/// The number of the port that is only a Sentinel of a Redis keyspace.
pub const SENTINEL_PORT_OPTION: &str = "sentinel-port";
/// Whether the first port demands a login: a [`Login`].
pub const PORT_AUTH_OPTION: &str = "port-auth";
/// The same for Sentinel's port, which otherwise follows the first.
const SENTINEL_AUTH_OPTION: &str = "sentinel-auth";
/// Whether both have the `cluster`'s TLS, or have it `off`.
const TLS_OPTION: &str = "port-tls";

/// `KEYSPACE.sentinel` is the port on which a member calls itself a Sentinel of a Redis keyspace. No keyspace's name has a dot.
pub const SENTINEL_SUFFIX: &str = ".sentinel";
/// `PORT.state` is the row in which a member says what has become of a port.
const STATE_SUFFIX: &str = ".state";

const NUMBER: &str = "a number from 1 to 65535";
const LOGINS: &str = "cluster or required or none";
/// Each option, and a description of its values.
const OPTIONS: [(&str, &str); 5] = [
    (PORT_OPTION, NUMBER),
    (PORT_AUTH_OPTION, LOGINS),
    (TLS_OPTION, "cluster or off"),
    (SENTINEL_PORT_OPTION, NUMBER),
    (SENTINEL_AUTH_OPTION, LOGINS),
];

type Options = BTreeMap<String, String>;

/// One port, as the catalog asks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// As in `--listen`: the keyspace's name, or `KEYSPACE.sentinel`.
    pub name: String,
    /// The keyspace's model.
    pub model: String,
    /// Its number at a member that has its machine to itself.
    pub number: u16,
    /// Whether it goes without the client port's TLS.
    pub is_plaintext: bool,
    /// Whether its clients log in.
    pub login: Login,
}

/// Whether a port demands a login, as `?auth=` says in `--listen`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Login {
    /// While the cluster's authentication is on.
    Cluster,
    /// Always.
    Required,
    /// Never.
    None,
}

/// What has become of a port at one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PortState {
    /// It listens.
    Open,
    /// Its `--listen` has a port of this name, which it serves instead.
    Overridden,
    /// It serves no clients yet, as during its first start.
    Deferred,
    /// It cannot listen, for this reason, and goes on trying.
    Unbound(String),
}

/// Whether an option is about a keyspace's ports. Those mean nothing to its model.
pub fn is_port_option(name: &str) -> bool {
    OPTIONS.iter().any(|(option, _)| *option == name)
}

/// The options for ports that a keyspace can have, each with a description of its values.
pub fn settings(name: &str, model: &str) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
    // The port of the keyspace `memcached` speaks memcached's protocol.
    let has_sentinel = model == "redis" && name != "memcached";
    let has_port = name != SYSTEM;
    OPTIONS
        .into_iter()
        .filter(move |(option, _)| has_port && (has_sentinel || !option.starts_with("sentinel")))
}

/// Checks the options for ports. One that would have no effect is an error, since it may be meant to guard something.
///
/// # Errors
/// What is wrong, for the operator.
pub fn check_options(spec: &Spec) -> Result<(), String> {
    for (option, value) in spec.options.iter().filter(|(option, _)| is_port_option(option)) {
        let Some((_, values)) = settings(&spec.name, &spec.model).find(|(known, _)| known == option) else {
            return Err(match spec.name == SYSTEM {
                true => format!("keyspace {SYSTEM:?} has no port of its own: use the client port"),
                false => {
                    format!("only a keyspace that serves Redis clients from shards has the option {option}")
                }
            });
        };
        let is_valid = match values {
            NUMBER => value.parse::<u16>().is_ok_and(|number| number > 0),
            words => words.split(" or ").any(|word| word == value),
        };
        if !is_valid {
            return Err(format!("{option} must be {values}, not {value:?}"));
        }
        if !has_effect(&spec.options, option) {
            return Err(format!(
                "{option} is for a port that --port or --sentinel-port opens; a port in --listen has options of its own"
            ));
        }
    }
    Ok(())
}

/// Removes the options that hang on a port which `changes` close, so that a port opens again with the safe defaults.
pub(crate) fn drop_closed(options: &mut Options, changes: &BTreeMap<String, Option<String>>) {
    if changes.get(PORT_OPTION) == Some(&None) && !changes.contains_key(SENTINEL_PORT_OPTION) {
        options.remove(SENTINEL_PORT_OPTION);
    }
    for (option, _) in OPTIONS {
        if !changes.contains_key(option) && !has_effect(options, option) {
            options.remove(option);
        }
    }
}

fn has_effect(options: &Options, option: &str) -> bool {
    let [has_port, has_sentinel] = [PORT_OPTION, SENTINEL_PORT_OPTION].map(|it| options.contains_key(it));
    match option {
        PORT_AUTH_OPTION => has_port,
        SENTINEL_AUTH_OPTION => has_sentinel,
        _ => has_port || has_sentinel,
    }
}

impl Keyspace {
    /// Its own port first, and then Sentinel's.
    pub fn ports(&self) -> impl Iterator<Item = Port> {
        let kinds = [
            (PORT_OPTION, PORT_AUTH_OPTION, ""),
            (SENTINEL_PORT_OPTION, SENTINEL_AUTH_OPTION, SENTINEL_SUFFIX),
        ];
        kinds.into_iter().filter_map(|(number, auth, suffix)| {
            let number = self.options.get(number)?.parse().ok()?;
            let auth = self.options.get(auth).or_else(|| self.options.get(PORT_AUTH_OPTION));
            Some(Port {
                name: format!("{}{suffix}", self.name),
                model: self.model.clone(),
                number,
                is_plaintext: self.options.get(TLS_OPTION).is_some_and(|tls| tls == "off"),
                login: match auth.map(String::as_str) {
                    None | Some("cluster") => Login::Cluster,
                    Some("none") => Login::None,
                    // Also for a later release's word: a demand that this member cannot check must close.
                    Some(_) => Login::Required,
                },
            })
        })
    }
}

impl Port {
    /// The name of its keyspace.
    pub fn keyspace(&self) -> &str {
        self.name.strip_suffix(SENTINEL_SUFFIX).unwrap_or(&self.name)
    }

    /// The row by which `member` publishes `state`.
    pub fn state_row(&self, member: NodeId, state: &PortState) -> ListenerAddress {
        let state = match state {
            PortState::Open => "open".to_owned(),
            PortState::Overridden => "overridden".to_owned(),
            PortState::Deferred => "deferred".to_owned(),
            PortState::Unbound(cause) => format!("unbound {cause}"),
        };
        let (listener, address) = (self.state_name(), format!("{} {state}", self.settings_text()));
        ListenerAddress { member, listener, address, is_tls: false }
    }

    fn state_name(&self) -> String {
        format!("{}{STATE_SUFFIX}", self.name)
    }

    /// Begins a state's row, so that the state of earlier settings is not taken for that of these.
    fn settings_text(&self) -> String {
        let login = match self.login {
            Login::Cluster => "cluster",
            Login::Required => "required",
            Login::None => "none",
        };
        format!("{},{},{login}", self.number, if self.is_plaintext { "off" } else { "cluster" })
    }
}

impl Catalog {
    /// The ports of all keyspaces.
    pub fn ports(&self) -> impl Iterator<Item = Port> {
        self.keyspaces().iter().flat_map(Keyspace::ports)
    }

    /// `None` if the member has not acted on these settings of the port.
    pub fn port_state(&self, member: NodeId, port: &Port) -> Option<PortState> {
        let row = self.row(member, &port.state_name())?;
        match row.address.strip_prefix(&port.settings_text())?.strip_prefix(' ')? {
            "open" => Some(PortState::Open),
            "overridden" => Some(PortState::Overridden),
            "deferred" => Some(PortState::Deferred),
            other => Some(PortState::Unbound(other.strip_prefix("unbound ").unwrap_or(other).to_owned())),
        }
    }

    /// Whether a member has acted on the present ports of a keyspace, and closed its earlier ones. The keyspace may be deleted.
    pub fn follows_ports(&self, member: NodeId, keyspace: &str) -> bool {
        let ports = Vec::from_iter(self.keyspace(keyspace).into_iter().flat_map(Keyspace::ports));
        ["", SENTINEL_SUFFIX].into_iter().all(|suffix| {
            let name = format!("{keyspace}{suffix}");
            match ports.iter().find(|port| port.name == name) {
                Some(port) => self.port_state(member, port).is_some(),
                None => self.row(member, &format!("{name}{STATE_SUFFIX}")).is_none(),
            }
        })
    }

    /// Where a member advertises the port `name`, if that comes from its `--listen`.
    fn listened(&self, member: NodeId, name: &str) -> Option<&ListenerAddress> {
        let state = self.row(member, &format!("{name}{STATE_SUFFIX}"));
        self.row(member, name).filter(|_| state.is_none_or(|row| row.address.ends_with(" overridden")))
    }

    fn row(&self, member: NodeId, name: &str) -> Option<&ListenerAddress> {
        let first =
            self.addresses.partition_point(|row| (row.member, row.listener.as_str()) < (member, name));
        self.addresses.get(first).filter(|row| row.member == member && row.listener == name)
    }
}
