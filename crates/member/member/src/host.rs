//! Builds the [`Host`] through which services reach keyspaces, users and the network.

use std::sync::Arc;

use config::Config;
use etcd_store::Handle;
use keyspaces::{ETCD, Keyspace, KeyspaceError, Keyspaces, RESTORING_OPTION, SYSTEM};
use report::failure::Failure;
use service_kit::{ApiError, Directory, Host, HostSettings, Outbound, StoreLimits};
use serving::Shutdown;
use serving::login::{Jwt, Passwords, Tokens};
use serving::routes::Pending;
use types::{NodeId, with_sources};

/// Connects to what `--allow-outbound` allows, with the member's certificates and proxies.
///
/// # Errors
/// A certificate is unusable.
pub fn outbound(config: &Config) -> Result<Outbound, Failure> {
    let direct = Outbound::with_tls(config.allow_outbound.clone(), &config.outbound_tls)
        .map_err(|error| Failure::new(with_sources(&error)))?;
    Ok(direct.through(config.outbound_proxies.clone()))
}

/// What the services get from this member.
pub fn host(
    keyspaces: &Keyspaces,
    config: &Config,
    jwt: Option<Jwt>,
    outbound: Outbound,
    shutdown: Shutdown,
) -> Host {
    let api = &config.api;
    let settings = HostSettings {
        limits: StoreLimits {
            timeout: keyspaces::request_timeout(config.election_timeout),
            request_bytes_max: api.max_request_bytes,
            quota_bytes: api.quota_bytes,
            lease_ttl_min_seconds: keyspaces::lease_ttl_min_seconds(config.election_timeout),
        },
        tokens: Tokens::new(api.auth_token_ttl, jwt),
        passwords: Passwords::new(api.bcrypt_cost),
        outbound,
        rpc: keyspaces.rpc().clone(),
        shutdown,
    };
    Host::new(keyspaces.default_store().clone(), Arc::new(EtcdKeyspaces(keyspaces.clone())), settings)
}

/// The etcd keyspaces that run in this member.
struct EtcdKeyspaces(Keyspaces);

impl Directory for EtcdKeyspaces {
    fn find(&self, name: &str) -> Option<Handle> {
        match name {
            // Only the services use it here, with the server's rights, so it need not wait for a change of users.
            SYSTEM => {
                let open =
                    self.0.get(name).filter(|open| !open.keyspace.options.contains_key(RESTORING_OPTION))?;
                open.groups[0].kv().cloned()
            }
            _ => self.0.kv(name),
        }
    }

    fn names(&self) -> Vec<String> {
        let catalog = self.0.catalog();
        catalog
            .keyspaces()
            .iter()
            .filter(|keyspace| keyspace.model == ETCD)
            .map(|keyspace| keyspace.name.clone())
            .collect()
    }

    fn is_starting(&self, name: &str) -> bool {
        self.0.model_of(name).is_some_and(|model| model == ETCD)
    }

    fn hosts(&self, name: &str) -> Option<Vec<NodeId>> {
        let is_placed = |keyspace: &Keyspace| keyspace.model == ETCD && keyspace.is_placed();
        let Some(located) = self.0.locate(name) else {
            // It has no hosts until it is ready.
            return self.0.stored_catalog().ok()?.1.keyspace(name).is_some_and(is_placed).then(Vec::new);
        };
        let shard = located.shards.first().filter(|_| is_placed(&located.keyspace))?;
        let mut hosts = shard.hosts.clone();
        hosts.sort_by_cached_key(|&host| {
            (!self.0.is_responsive(host), self.0.is_avoided(host), Some(host) != shard.leader)
        });
        Some(hosts)
    }

    fn provide_system(&self) -> Pending<'_, Result<(), ApiError>> {
        Box::pin(async move {
            self.0.provide_system().await.map_err(|error| match error {
                KeyspaceError::Byzantine
                | KeyspaceError::NotUpgraded(_)
                | KeyspaceError::Catalog(_)
                | KeyspaceError::Invalid(_) => service_kit::no_system(error),
                _ => ApiError::unavailable(format_args!("the keyspace {SYSTEM:?} is not ready: {error}")),
            })
        })
    }

    fn quota_bytes(&self, name: &str) -> Option<u64> {
        keyspaces::quota_bytes(self.0.catalog().keyspace(name)?)
    }
}
