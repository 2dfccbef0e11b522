//! How a registry reaches `system`: directly in a member, over HTTP in an agent.

use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Revision;
use http::Uri;
use registry_catalog::{Instance, Node, NodeKind, Stored};
use service_kit::{ApiError, Host, MemberInfo, Store, fork};

use crate::feed::{self, MemberClient};
use crate::state::catalog::MEMBERS_SERVICE;
use crate::state::{CATALOG_VERSION, KV_VERSION, SESSIONS, Session, WriteSet};

/// The node that all members share, so that a client may register at one member and send heartbeats to another.
pub(crate) const CLUSTER_NODE: &str = "althing";

/// The rows whose last change a member's copy must have reached. Restored rows keep their old revisions, so a copy from before a restore
/// can be ahead of the first two. It is behind the fork until it has been loaded again.
const MEMBER_VERSIONS: [&str; 3] = [CATALOG_VERSION, KV_VERSION, fork::KEY];

pub(crate) enum Backend {
    Member(Host),
    Agent { client: Arc<dyn MemberClient>, has_login: bool },
}

impl Backend {
    /// Only a member knows.
    pub fn is_authentication_on(&self) -> Option<bool> {
        match self {
            Backend::Member(host) => Some(host.users().is_enabled()),
            Backend::Agent { .. } => None,
        }
    }

    /// The revision of the last acknowledged change of the rows that this process follows.
    pub async fn version(&self) -> Result<Revision, ApiError> {
        match self {
            Backend::Member(host) => version(&host.system()?, &MEMBER_VERSIONS).await,
            Backend::Agent { client, .. } => feed::version(&**client).await,
        }
    }

    /// The same after a commit has failed. A member has applied that entry, so it needs no barrier.
    pub async fn version_after_conflict(&self) -> Result<Revision, ApiError> {
        match self {
            Backend::Member(host) => applied_version(&host.system()?, &MEMBER_VERSIONS),
            Backend::Agent { .. } => self.version().await,
        }
    }

    /// See [`Store::touch`].
    pub async fn touch_session(&self, session: &Stored<Session>) -> bool {
        let Some(system) = self.system() else { return false };
        system.touch(format!("{SESSIONS}{}", session.id).into(), session.create_revision).await
    }

    /// See [`Store::begin_expiry`].
    pub fn begin_expiry(&self, session: &Stored<Session>, ttl: Duration) -> bool {
        let key = format!("{SESSIONS}{}", session.id);
        self.system().is_some_and(|system| system.begin_expiry(key.as_bytes(), session.mod_revision, ttl))
    }

    /// Whether `member` was removed, is silent, or does not serve the registry's keyspace, as far as this member knows.
    pub fn is_out(&self, member: u64) -> bool {
        let (Backend::Member(host), Some(system)) = (self, self.system()) else { return false };
        !host.members().iter().any(|listed| listed.id.0 == member && system.handle().is_in_sync(listed.id))
    }

    fn system(&self) -> Option<Store> {
        match self {
            Backend::Member(host) => host.system().ok(),
            Backend::Agent { .. } => None,
        }
    }

    /// Returns the revision of the commit, or `None` after a conflict.
    pub async fn commit(&self, writes: WriteSet) -> Result<Option<Revision>, ApiError> {
        match self {
            Backend::Member(host) => {
                let (revision, response) = host.system()?.txn(writes.into_request()).await?;
                Ok(response.succeeded.then_some(revision))
            }
            Backend::Agent { client, .. } => feed::commit(&**client, &writes).await,
        }
    }
}

/// The latest revision of some version keys, read linearizably.
pub(crate) async fn version(store: &Store, keys: &[&'static str]) -> Result<Revision, ApiError> {
    store.barrier().await?;
    applied_version(store, keys)
}

fn applied_version(store: &Store, keys: &[&'static str]) -> Result<Revision, ApiError> {
    let mut latest = 0;
    for key in keys {
        latest = latest.max(store.get_local(*key)?.map_or(0, |pair| pair.mod_revision));
    }
    Ok(latest)
}

/// [`CLUSTER_NODE`] as it should be registered.
pub(crate) fn shared_node(host: &Host) -> Node {
    Node {
        name: CLUSTER_NODE.to_owned(),
        address: member_instances(host).into_iter().next().map(|first| first.address).unwrap_or_default(),
        kind: NodeKind::Cluster,
        ..Node::default()
    }
}

/// The members that have a TCP client address, as instances of [`MEMBERS_SERVICE`].
pub(crate) fn member_instances(host: &Host) -> Vec<Instance> {
    let instance = |member: &MemberInfo| {
        let (address, port) = member.client_urls.iter().find_map(|url| host_and_port(url))?;
        Some(Instance {
            node: CLUSTER_NODE.to_owned(),
            id: format!("{MEMBERS_SERVICE}:{}", member.name),
            service: MEMBERS_SERVICE.to_owned(),
            address,
            port,
            ..Instance::default()
        })
    };
    host.members().iter().filter_map(instance).collect()
}

fn host_and_port(url: &str) -> Option<(String, u16)> {
    let uri: Uri = url.parse().ok().filter(|_| url.starts_with("http"))?;
    Some((uri.host()?.trim_matches(['[', ']']).to_owned(), uri.port_u16()?))
}
