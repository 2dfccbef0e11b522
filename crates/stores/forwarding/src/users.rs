//! Brings a change of users or roles to the other members, and to the etcd keyspaces that they host.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use keyspaces::{ETCD, Feature};
use rpc::{Codec, Method};
use service_kit::USERS_LEASE;

use crate::forwarder::Forwarder;

const COPY_USERS: Method<(), ()> = Method::new("copy-users", Codec::EMPTY, Codec::EMPTY);
const LEARN_USERS: Method<(), ()> = Method::new("learn-users", Codec::EMPTY, Codec::EMPTY);

/// A host that takes longer makes its copy later, and refuses the keyspace's clients from when it has learned of the change.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Forwarder {
    /// Returns when no member that reaches a quorum acts on older users and roles than this one has.
    pub fn publish_users(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::join!(self.tell_members(), self.copy_users());
        })
    }

    /// A member that does not answer stops trusting its copy by itself, when its lease ends.
    async fn tell_members(&self) {
        if !self.keyspaces.has(Feature::ScopedPermissions) {
            return;
        }
        let lease_end = tokio::time::sleep(USERS_LEASE);
        let others = self.host.members().into_iter().filter(|member| member.id != self.me());
        let calls: Vec<_> =
            others.map(|member| self.host.rpc().call(member.id, &LEARN_USERS, &(), USERS_LEASE)).collect();
        if join_all(calls).await.iter().any(Result::is_err) {
            lease_end.await;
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
        let default = self.keyspaces.default_store().clone();
        self.host.serve_peers(&LEARN_USERS, move |()| {
            let default = default.clone();
            async move { default.read_barrier(USERS_LEASE).await.ok() }
        });
        let keyspaces = self.keyspaces.clone();
        self.host.serve_peers(&COPY_USERS, move |()| {
            let keyspaces = keyspaces.clone();
            async move {
                // Its read barrier brings the change here.
                keyspaces.current_catalog().await.ok()?;
                keyspaces.publish_users().await;
                Some(())
            }
        });
    }
}
