//! Brings a change of users or roles to the other members, and to the etcd keyspaces that they host.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use keyspaces::ETCD;
use rpc::{Codec, Method};

use crate::forwarder::Forwarder;

const COPY_USERS: Method<(), ()> = Method::new("copy-users", Codec::EMPTY, Codec::EMPTY);

/// A host that takes longer makes its copy later, and refuses the keyspace's clients from when it has learned of the change.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Forwarder {
    /// Returns when no member that reaches a quorum acts on older users and roles than this one has.
    pub fn publish_users(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::join!(self.tell_members(), self.copy_users());
        })
    }

    async fn tell_members(&self) {
        // Under PBFT a member could hold up every change by not answering.
        if self.host.trusts_peers() {
            self.host.announce_users().await;
        }
    }

    /// Does for the keyspaces that are not served here what [`keyspaces::Keyspaces::publish_users`] does for those that are.
    async fn copy_users(&self) {
        let catalog = self.keyspaces.catalog();
        let remote = catalog
            .groups()
            .filter(|(keyspace, _)| keyspace.model == ETCD && self.remote_group(keyspace, 0).is_some());
        let mut hosts: BTreeSet<_> = remote.flat_map(|(_, group)| group.hosts()).collect();
        hosts.remove(&self.me());
        let calls: Vec<_> =
            hosts.iter().map(|host| self.host.rpc().call(*host, &COPY_USERS, &(), TIMEOUT)).collect();
        for (host, answer) in hosts.iter().zip(join_all(calls).await) {
            if let Err(error) = answer {
                tracing::warn!("cannot tell member {host} of a change of users: {error}");
            }
        }
    }

    pub(crate) fn serve_users(&self) {
        self.host.serve_user_announcements(self.keyspaces.default_store().clone());
        let keyspaces = self.keyspaces.clone();
        self.host.serve_peers(&COPY_USERS, move |()| {
            let keyspaces = keyspaces.clone();
            async move {
                // Its read barrier brings the change here.
                keyspaces.current_catalog().await?;
                keyspaces.publish_users().await;
                Ok(())
            }
        });
    }
}
