//! The routes in force, by listener and host.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use gateway_routes::{NO_HOST, Protocol, host_prefix};

use super::active::ActiveRoute;
use super::former::FormerRoutes;
use super::host::HostRoutes;

/// The table in force; `None` until routes have been loaded.
pub(crate) type SharedTable = Arc<ArcSwapOption<Table>>;

/// What decides which routes a gateway serves where.
#[derive(Clone, Default)]
pub(crate) struct Placement {
    pub(crate) gateway: Option<String>,
    /// The names by which routes know each listener: for its IPv4 connections, and then for its IPv6 ones.
    pub(crate) listeners: Vec<Vec<String>>,
    /// Whether a path that a host's own routes lack goes to the routes of its wildcards.
    pub(crate) wildcard_fallback: bool,
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) by_name: BTreeMap<String, Arc<ActiveRoute>>,
    by_listener: Vec<Arc<Hosts>>,
    pub(crate) former: FormerRoutes,
    /// Of all routes of the cluster, also those for other gateways.
    pub(crate) digest: u64,
}

#[derive(Default)]
struct Hosts {
    exact: HashMap<String, Arc<HostRoutes>>,
    /// By what follows the `*`, such as `.web.test`.
    wildcard: HashMap<String, Arc<HostRoutes>>,
    /// By what precedes the `*`, such as `web.`.
    prefix: HashMap<String, Arc<HostRoutes>>,
    any: Option<Arc<HostRoutes>>,
}

/// A kind of host pattern, from the least specific.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Any,
    Prefix,
    Wildcard,
    Exact,
}

impl Table {
    pub(super) fn new(
        by_name: BTreeMap<String, Arc<ActiveRoute>>,
        former: FormerRoutes,
        digest: u64,
        placement: &Placement,
    ) -> Table {
        let http = || by_name.values().filter(|route| route.settings.protocol != Protocol::Tcp);
        // Listeners with the same routes share one index.
        let mut built = HashMap::new();
        let mut by_listener: Vec<Arc<Hosts>> = Vec::new();
        for names in &placement.listeners {
            let is_served = |route: &&Arc<ActiveRoute>| {
                let bound = &route.settings.matching.listeners;
                bound.is_empty() || bound.iter().any(|name| names.contains(name))
            };
            let served: Vec<_> = http().filter(is_served).collect();
            let pointers: Vec<_> = served.iter().map(|route| Arc::as_ptr(route)).collect();
            let hosts = built
                .entry(pointers)
                .or_insert_with(|| Arc::new(Hosts::new(served, placement.wildcard_fallback)));
            by_listener.push(hosts.clone());
        }
        Table { by_name, by_listener, former, digest }
    }

    /// The hosts that get their certificates by ACME.
    pub(crate) fn acme_hosts(&self) -> BTreeSet<String> {
        self.by_name
            .values()
            .filter(|route| route.settings.acme)
            .flat_map(|route| route.settings.hosts.clone())
            .collect()
    }

    /// The routes of the most specific host that has any. `host` must be normalised.
    pub(crate) fn of_host(&self, listener: usize, host: &str) -> Option<&Arc<HostRoutes>> {
        let hosts = self.by_listener.get(listener)?;
        hosts.exact.get(if host.is_empty() { NO_HOST } else { host }).or_else(|| hosts.covering(host))
    }
}

impl Hosts {
    fn new(routes: Vec<&Arc<ActiveRoute>>, wildcard_fallback: bool) -> Hosts {
        // The least specific come first, so that each host finds the one that it falls back on.
        let mut by_host: BTreeMap<(Kind, usize, &str), Vec<Arc<ActiveRoute>>> = BTreeMap::new();
        for route in routes {
            for host in &route.settings.hosts {
                let kind = match host.as_str() {
                    "*" => Kind::Any,
                    _ if host_prefix(host).is_some() => Kind::Prefix,
                    _ if host.starts_with('*') => Kind::Wildcard,
                    _ => Kind::Exact,
                };
                by_host.entry((kind, host.len(), host)).or_default().push(route.clone());
            }
        }
        let mut hosts = Hosts::default();
        for ((kind, _, host), routes) in by_host {
            let fallback = hosts.covering(host).filter(|_| wildcard_fallback).cloned();
            let routes = Arc::new(HostRoutes::new(routes, fallback));
            let text = host.trim_matches('*').to_owned();
            match kind {
                Kind::Any => hosts.any.replace(routes),
                Kind::Prefix => hosts.prefix.insert(text, routes),
                Kind::Wildcard => hosts.wildcard.insert(text, routes),
                Kind::Exact => hosts.exact.insert(text, routes),
            };
        }
        hosts
    }

    fn covering(&self, host: &str) -> Option<&Arc<HostRoutes>> {
        let dots = || host.bytes().enumerate().filter(|(_, byte)| *byte == b'.').map(|(dot, _)| dot);
        if self.wildcard.is_empty() && self.prefix.is_empty() {
            return self.any.as_ref();
        }
        let by_end = dots().find_map(|dot| self.wildcard.get(&host[dot..]));
        by_end.or_else(|| dots().rev().find_map(|dot| self.prefix.get(&host[..=dot]))).or(self.any.as_ref())
    }
}
