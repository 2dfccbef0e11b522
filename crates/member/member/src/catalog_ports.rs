//! Opens, changes and closes the ports that the catalog asks for, and publishes what has become of each.
//!
//! A port that cannot be bound is this member's trouble with one keyspace. The member stays ready, reports it, and tries again.
//!
//! Not here: the options, and which number each member gets (`keyspaces::ports`); the ports of `--listen` (`keyspace_port`).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use config::Config;
use config::ports::Ports;
use config::url::{Address, Url};
use futures_util::future::join_all;
use keyspaces::ports::{Port, PortState};
use keyspaces::{Catalog, EVENTUAL, ListenerAddress};
use report::failure::Failure;
use serving::Tasks;
use serving::client_port::ListenerKind;
use serving::health::{Condition, Report};
use serving::lifecycle::DRAIN_TIMEOUT;
use serving::prometheus::{Collector, Text};
use sim_hooks::{planted, reached};
use types::sync::lock;

use crate::{Context, keyspace_guard, keyspace_port};

/// Between two attempts to bind. A command that changes a port waits for a few of them before it reports a failure.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// What the member's status and health say about these ports.
#[derive(Default)]
pub(crate) struct CatalogPorts(Mutex<Found>);

#[derive(Default)]
struct Found {
    advertised: Vec<ListenerAddress>,
    /// Each with its cause.
    unbound: Vec<(Port, String)>,
}

struct OpenPort {
    port: Port,
    offset: u16,
    /// The `--listen` that it stands for.
    addresses: Ports,
    tasks: Tasks,
}

struct Follower {
    context: Context,
    /// By name.
    open: BTreeMap<String, OpenPort>,
}

/// Follows the catalog until the member stops.
pub(crate) async fn follow(context: Context) {
    let (mut changes, shutdown) = (context.keyspaces.changes(), context.host.shutdown().clone());
    let mut follower = Follower { context, open: BTreeMap::new() };
    let mut current: Option<Arc<Catalog>> = None;
    let mut must_retry = true;
    loop {
        tokio::select! {
            catalog = changes.next() => {
                // Most changes are of a group's leader.
                let is_same = current.replace(catalog.clone()).is_some_and(|known| Arc::ptr_eq(&known, &catalog));
                if is_same && !must_retry {
                    continue;
                }
            }
            () = tokio::time::sleep(RETRY_INTERVAL), if must_retry => {}
            () = shutdown.requested() => break,
        }
        match &current {
            Some(catalog) => must_retry = !follower.follow(catalog).await,
            None => follower.open_leaderless().await,
        }
    }
    join_all(follower.open.into_values().map(|open| open.tasks.stop(DRAIN_TIMEOUT))).await;
}

/// Every TCP port of the configuration, with its purpose.
pub(crate) fn listened(config: &Config) -> Vec<(String, u16)> {
    let purpose = |kind| if kind == ListenerKind::Metrics { "metrics" } else { "clients" };
    let clients = config.listen_client.iter().map(|(url, kind)| (purpose(*kind), url));
    let peers = config.listen_peer.iter().map(|url| ("peers", url));
    let named = config.ports.listen.iter().map(|port| (port.name.as_str(), &port.url));
    let numbered = |(purpose, url): (&str, &Url)| match url.address {
        Address::Tcp { port, .. } => Some((purpose.to_owned(), port)),
        Address::Unix(_) => None,
    };
    clients.chain(peers).chain(named).filter_map(numbered).collect()
}

impl Follower {
    /// Brings the ports in line with a current catalog, and publishes them. Returns whether none is left to try again.
    async fn follow(&mut self, catalog: &Catalog) -> bool {
        let wanted = Vec::from_iter(catalog.ports());
        let offset = wanted.first().and_then(|_| self.context.keyspaces.port_offset(catalog));
        let (offset, offset_row) = offset.unzip();
        // A member that is being removed has no offset any more, and must not take a neighbour's numbers.
        let kept = self.open.values().next().map(|open| open.offset);
        let states = self.apply(&wanted, offset.or(kept).unwrap_or(0)).await;

        let me = self.context.keyspaces.default_store().id();
        let mut rows = Vec::from_iter(offset_row);
        rows.extend(wanted.iter().zip(&states).map(|(port, state)| port.state_row(me, state)));
        rows.extend(self.open.values().flat_map(|open| keyspace_guard::published(&open.addresses, me)));
        self.context.keyspaces.publish_ports(rows);
        !states.iter().any(|state| matches!(state, PortState::Unbound(_)))
    }

    /// An eventual keyspace serves while this member has no quorum, and so no current catalog. The other ports stay closed until then.
    async fn open_leaderless(&mut self) {
        let Ok((_, stored)) = self.context.keyspaces.stored_catalog() else { return };
        let wanted = Vec::from_iter(stored.ports().filter(|port| port.model == EVENTUAL));
        let offset = self.context.keyspaces.port_offset(&stored).map_or(0, |(offset, _)| offset);
        self.apply(&wanted, offset).await;
    }

    /// Returns the state of each of the `wanted` ports.
    async fn apply(&mut self, wanted: &[Port], offset: u16) -> Vec<PortState> {
        // First, since a port that changes only its rules keeps its number, and a front-end serves each name once.
        let is_outdated =
            |_: &String, open: &mut OpenPort| open.offset != offset || !wanted.contains(&open.port);
        let outdated = Vec::from_iter(self.open.extract_if(.., is_outdated).map(|(_, open)| open));
        join_all(outdated.into_iter().map(close)).await;

        let mut states = Vec::new();
        for port in wanted {
            states.push(self.ensure_open(port, offset).await);
        }
        self.report(wanted, &states);
        states
    }

    async fn ensure_open(&mut self, port: &Port, offset: u16) -> PortState {
        let config = &self.context.config;
        if config.awaits.is_some() {
            return PortState::Deferred;
        }
        if config.ports.has(&port.name) {
            return PortState::Overridden;
        }
        // A Sentinel's clients belong to the keyspace's own port, and would only wait for it.
        let keyspace = port.keyspace();
        if keyspace != port.name && !self.open.contains_key(keyspace) && !config.ports.has(keyspace) {
            join_all(self.open.remove(&port.name).map(close)).await;
            return PortState::Unbound(format!("the port of {keyspace} is not open on this member"));
        }
        if self.open.contains_key(&port.name) {
            return PortState::Open;
        }
        match open(&self.context, port, offset).await {
            Ok(open) => {
                self.open.insert(port.name.clone(), open);
                PortState::Open
            }
            Err(failure) => PortState::Unbound(failure.what().to_owned()),
        }
    }

    fn report(&self, wanted: &[Port], states: &[PortState]) {
        let me = self.context.keyspaces.default_store().id();
        let advertised = self.open.values().flat_map(|open| open.addresses.advertised(me)).collect();
        let unbound = wanted.iter().zip(states).filter_map(|(port, state)| match state {
            PortState::Unbound(cause) => Some((port.clone(), cause.clone())),
            _ => None,
        });
        let unbound = Vec::from_iter(unbound);
        let earlier = std::mem::replace(
            &mut *lock(&self.context.catalog_ports.0),
            Found { advertised, unbound: unbound.clone() },
        );
        for (port, cause) in unbound.iter().filter(|failure| !earlier.unbound.contains(failure)) {
            tracing::warn!(port = port.name, "{cause}; this member serves on, and tries again");
        }
    }
}

async fn open(context: &Context, port: &Port, offset: u16) -> Result<OpenPort, Failure> {
    let number = port
        .number
        .checked_add(offset)
        .ok_or_else(|| Failure::new("its number here would be above 65535"))?;
    let addresses = context.config.ports.only(port, number);
    let tls = context.certificates.iter().find(|(name, _)| *name == "client").map(|(_, tls)| tls.clone());
    let to_bind = addresses.clone();
    // Binding may resolve a name. It never reuses a port, which would share this keyspace's clients with another process.
    let bind = move || {
        to_bind.bind(tls.as_ref(), false, |url| Err(Failure::new(format_args!("{url} is no TCP address"))))
    };
    let bound = serving::spawn_blocking(bind).await.map_err(Failure::new)??.pop();
    let bound = bound.ok_or_else(|| {
        Failure::new("--listen-client-urls has no TCP address, whose host the port would take")
    })?;
    // The tasks get descriptors of their own, so the port closes when they end.
    let tasks = keyspace_port::start(context, &port.model, &bound)?;
    reached!("a member opens a port of the catalog");
    tracing::info!(port = port.name, number, "opened a keyspace's port");
    Ok(OpenPort { port: port.clone(), offset, addresses, tasks })
}

async fn close(open: OpenPort) {
    planted!(ClosedPortStaysOpen => return std::mem::forget(open));
    open.tasks.stop(DRAIN_TIMEOUT).await;
    reached!("a member closes a port of the catalog");
    tracing::info!(port = open.port.name, "closed a keyspace's port");
}

impl CatalogPorts {
    /// Where clients reach those that are open.
    pub(crate) fn advertised(&self) -> Vec<ListenerAddress> {
        lock(&self.0).advertised.clone()
    }
}

impl Collector for CatalogPorts {
    fn report_health(&self, report: &mut Report) {
        for (port, cause) in &lock(&self.0).unbound {
            let keyspace = port.keyspace();
            let flag = if keyspace == port.name { "--port" } else { "--sentinel-port" };
            let advice =
                format!("free the port, or choose another: althing keyspace update {keyspace} {flag} N");
            report.add(Condition::critical("port_unbound", cause, advice).in_keyspace(keyspace));
        }
    }

    /// The condition has a series.
    fn write_metrics(&self, _: &mut Text) {}
}
