//! Admits a change of a keyspace's ports, and carries what the members make of it back through the catalog.

use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspace_catalog::ports::{self, PortState, Site};
use keyspace_catalog::{Catalog, Keyspace, ListenerAddress, Spec};
use node::{Feature, MemberInfo};
use types::NodeId;
use types::sync::lock;

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::observe::catalog_members;

/// A member first lets the clients of an old port take their last replies, which may take five seconds.
const CHANGE_WAIT: Duration = Duration::from_secs(10);

/// On a shared machine, a member's new number can be a neighbour's old one. This covers a few further attempts after that is closed.
const REBIND_WAIT: Duration = Duration::from_millis(1500);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Keyspaces {
    /// What this member adds to the number of each port in `catalog`, and the row by which it keeps that offset.
    pub fn port_offset(&self, catalog: &Catalog) -> Option<(u16, ListenerAddress)> {
        let (me, sites) = (self.0.default.id(), self.sites());
        let offset = *catalog.port_offsets(&sites).get(&me)?;
        Some((offset, sites.iter().find(|site| site.member == me)?.offset_row(offset)))
    }

    /// Replaces this member's rows about the catalog's ports. They reach the catalog in the background.
    pub fn publish_ports(&self, rows: Vec<ListenerAddress>) {
        let mut published = lock(&self.0.port_rows);
        if published.as_ref() != Some(&rows) {
            *published = Some(rows);
            self.0.wake_reconciler.notify_one();
        }
    }

    /// Whether the catalog has ports that this member has not tried to open since its start.
    pub fn is_opening_ports(&self) -> bool {
        lock(&self.0.port_rows).is_none() && self.catalog().ports().next().is_some()
    }

    /// Waits a while until the members that are up have acted on the present ports of a keyspace. The catalog says how that went.
    pub fn await_ports<'a>(&'a self, name: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let at_all = |holds: fn(&Catalog, NodeId, &str) -> bool| {
                let Ok((_, catalog)) = self.stored_catalog() else { return false };
                let live = self.live(&catalog_members(&self.0.default.members()));
                live.into_iter().all(|member| holds(&catalog, member, name))
            };
            if timing::wait_until(CHANGE_WAIT, POLL_INTERVAL, || at_all(Catalog::follows_ports)).await {
                timing::wait_until(REBIND_WAIT, POLL_INTERVAL, || at_all(has_no_unbound_port)).await;
            }
        })
    }

    /// `catalog` with this member's addresses as they are now.
    pub(crate) fn with_own_addresses(&self, catalog: &Catalog) -> Catalog {
        let mut rows = self.0.settings.addresses.clone();
        match &*lock(&self.0.port_rows) {
            Some(of_ports) => rows.extend_from_slice(of_ports),
            // Otherwise a restart would take the member out of every Sentinel's lists for a moment.
            None if catalog.ports().next().is_some() => return catalog.clone(),
            None => {}
        }
        catalog.with_addresses(self.0.default.id(), &rows)
    }

    pub(crate) fn check_port_options(&self, spec: &Spec) -> Result<(), KeyspaceError> {
        if spec.options.keys().any(|option| ports::is_port_option(option)) && !self.has(Feature::CatalogPorts)
        {
            return Err(KeyspaceError::Invalid(
                "a keyspace's own ports need cluster version 8: run `althing upgrade finalize`, or use --listen".to_owned(),
            ));
        }
        ports::check_options(spec).map_err(KeyspaceError::Invalid)
    }

    /// Refuses the change from `catalog` to `next` if it gives the keyspace `name` a port that is in use.
    pub(crate) fn check_new_ports(
        &self,
        catalog: &Catalog,
        next: &Catalog,
        name: &str,
    ) -> Result<(), KeyspaceError> {
        next.check_ports(catalog, name, &self.sites()).map_err(KeyspaceError::Invalid)
    }

    fn sites(&self) -> Vec<Site> {
        let (me, config) = (self.0.default.id(), &self.0.config);
        let site = |MemberInfo { id, name, client_urls, peer_urls, .. }: MemberInfo| {
            if id != me {
                return Site::new(id, &name, &client_urls, &peer_urls);
            }
            // A starting member may not have published its name and its URLs yet.
            let mut own = Site::new(id, &config.name, &config.client_urls, &peer_urls)?;
            own.add_taken(&self.0.settings.listened);
            Some(own)
        };
        self.0.default.members().into_iter().filter_map(site).collect()
    }
}

fn has_no_unbound_port(catalog: &Catalog, member: NodeId, name: &str) -> bool {
    let mut ports = catalog.keyspace(name).into_iter().flat_map(Keyspace::ports);
    ports.all(|port| !matches!(catalog.port_state(member, &port), Some(PortState::Unbound(_))))
}
