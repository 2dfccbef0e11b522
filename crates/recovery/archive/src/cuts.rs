//! Takes a cut at each period, and describes cuts in the core's terms.

use std::sync::Arc;
use std::time::Duration;

use keyspaces::{Catalog, DEFAULT, ETCD, RELAY};
use recovery_core::archive::{Layout, Owner};
use tokio::time::{Instant, MissedTickBehavior};
use types::Wire;

use crate::Archive;
use crate::board::Taken;

impl Archive {
    /// A group without a leader is waited for once. After that the cuts go on without it, and the archive records a gap.
    pub(crate) async fn take_cuts(&self, epoch: u64) {
        let (keyspaces, mut is_whole) = (self.cluster.keyspaces(), true);
        let mut ticks = tokio::time::interval(self.settings().cut_period());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! { _ = ticks.tick() => {}, () = self.board.wants_cut.notified() => {} }
            let patience = if is_whole { 4 * keyspaces.config().election_timeout } else { Duration::ZERO };
            let taken = Taken { epoch, began: Instant::now() };
            let cut = match keyspaces.is_restoring() {
                true => None,
                false => {
                    let cut = self.cluster.cut(patience, None).await;
                    cut.inspect_err(|error| tracing::debug!("cannot take a cut: {error}")).ok()
                }
            };
            if let Some(cut) = &cut {
                is_whole = cut.points.len() > self.logged_groups(&cut.catalog).count();
            }
            self.announce(cut, taken);
        }
    }

    pub(crate) fn layout_of(&self, catalog: &Catalog) -> Arc<Layout> {
        let default = (0, Owner { keyspace: DEFAULT.to_owned(), model: ETCD.to_owned() });
        let without_log = catalog.keyspaces().iter().filter(|keyspace| {
            keyspace.is_ready()
                && keyspace.model != RELAY
                && self.cluster.history_of(Some(keyspace)).is_none()
        });
        Arc::new(Layout {
            catalog: catalog.to_bytes(),
            logged: self.logged_groups(catalog).chain([default]).collect(),
            copied: without_log
                .map(|keyspace| (timeline::identity(keyspace), keyspace.name.clone()))
                .collect(),
        })
    }

    /// The groups of the catalog that take part in cuts. Group 0 is not among them.
    fn logged_groups<'a>(&'a self, catalog: &'a Catalog) -> impl Iterator<Item = (u64, Owner)> + 'a {
        let logged = catalog.groups().filter(|(keyspace, group)| {
            keyspace.is_ready() && group.is_ready() && self.cluster.history_of(Some(keyspace)).is_some()
        });
        logged.map(|(keyspace, group)| {
            (group.id.0, Owner { keyspace: keyspace.name.clone(), model: keyspace.model.clone() })
        })
    }
}
