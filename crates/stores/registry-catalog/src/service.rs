//! A service's instances, each joined with its node and its checks.

use std::sync::Arc;

use balancing::{Duty, Member};
use etcd_machine::Revision;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::{Check, Instance, Key, Node, Status, Stored};

/// The registered instances of one service. Cloning it is cheap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Service {
    pub(crate) index: Revision,
    pub(crate) endpoints: OrdMap<Key, Arc<Endpoint>>,
}

/// An instance with its node and checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The instance.
    pub instance: Stored<Instance>,
    /// Its node.
    pub node: Stored<Node>,
    /// The node's checks, then the instance's own.
    pub checks: Vec<Stored<Check>>,
}

/// How two versions of a [`Service`] differ in one instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndpointChange<'a> {
    /// It is new or has changed, perhaps only in its health.
    Put(&'a Key, &'a Arc<Endpoint>),
    /// It was deregistered.
    Removed(&'a Key),
}

impl Service {
    /// A revision at or after its last change.
    pub fn index(&self) -> Revision {
        self.index
    }

    /// Its instances, healthy or not, ordered by node and id.
    pub fn endpoints(&self) -> impl ExactSizeIterator<Item = &Arc<Endpoint>> {
        self.endpoints.values()
    }

    /// One instance.
    pub fn endpoint(&self, key: &Key) -> Option<&Arc<Endpoint>> {
        self.endpoints.get(key)
    }

    /// What differs from an earlier version, without visiting the parts that both share.
    pub fn changes_since<'a>(&'a self, earlier: &'a Service) -> impl Iterator<Item = EndpointChange<'a>> {
        earlier.endpoints.diff(&self.endpoints).map(|item| match item {
            DiffItem::Add(key, endpoint) | DiffItem::Update { new: (key, endpoint), .. } => {
                EndpointChange::Put(key, endpoint)
            }
            DiffItem::Remove(key, _) => EndpointChange::Removed(key),
        })
    }
}

impl Endpoint {
    /// The IP address or host name to connect to.
    pub fn host(&self) -> &str {
        if self.instance.address.is_empty() { self.node_address() } else { &self.instance.address }
    }

    /// `host:port`, with an IPv6 address in brackets.
    pub fn authority(&self) -> String {
        let (host, port) = (self.host(), self.instance.port);
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The address of the machine that the instance runs on.
    pub fn node_address(&self) -> &str {
        if self.instance.source_address.is_empty() {
            &self.node.address
        } else {
            &self.instance.source_address
        }
    }

    /// The instance's zone, else its node's, else the empty string.
    pub fn zone(&self) -> &str {
        if self.instance.zone.is_empty() {
            self.node.meta.get("zone").map_or("", String::as_str)
        } else {
            &self.instance.zone
        }
    }

    /// The worst status of its checks. An instance without checks passes.
    pub fn status(&self) -> Status {
        self.checks.iter().map(|check| check.status).max().unwrap_or(Status::Passing)
    }

    /// Its weight in its current status. 0 means that it gets no traffic.
    pub fn weight(&self) -> u16 {
        match self.status() {
            Status::Passing => self.instance.weights.passing,
            Status::Warning => self.instance.weights.warning,
            Status::Critical => 0,
        }
    }

    /// Whether it is being drained, and would get traffic otherwise.
    pub fn is_draining(&self) -> bool {
        self.checks.iter().any(|check| check.is_drain())
            && self.checks.iter().all(|check| check.is_drain() || check.status != Status::Critical)
    }

    /// The instance as a backend in the pool of a caller in `zone`.
    pub fn member(&self, zone: Option<&str>) -> Member {
        let duty = if self.is_draining() {
            Duty::Draining
        } else if self.checks.iter().any(|check| check.is_maintenance()) {
            Duty::Maintenance
        } else {
            Duty::Active
        };
        let weight = self.weight();
        Member {
            name: self.instance.key().member_name(),
            // The hash tables keep their shape while an instance is critical.
            weight: if weight == 0 { self.instance.weights.passing } else { weight }.into(),
            local: zone.is_none_or(|zone| zone == self.zone()),
            healthy: weight > 0 || duty == Duty::Draining,
            duty,
        }
    }

    /// Whether the instance has this tag, ignoring ASCII case.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    }
}
