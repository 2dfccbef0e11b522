//! A route in force, with the state that its requests share.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use balancing::ReadWriteSplit;
use gateway_control::Link;
use gateway_routes::{KeySource, Route};
use http::request::Parts;

use super::rate::Limiter;
use super::slots::{Holders, RouteSlot};
use crate::message::{Refusal, request_key};
use crate::stats::RouteStats;
use crate::upstream::{Prober, Role, Upstream};

pub(crate) struct ActiveRoute {
    pub(crate) settings: Route,
    pub(crate) stats: Arc<RouteStats>,
    /// One for each of the route's services: all instances, or the primaries if reads and writes are split.
    pub(crate) pools: Vec<Arc<Upstream>>,
    holders: Holders,
    pub(crate) replicas: Option<Replicas>,
    limiter: Option<Arc<Limiter>>,
    /// Part of every cache key. It changes when the route leads to other backends, whose responses differ.
    pub(crate) cache_generation: u64,
    /// Whether a key of a request may be made of the forwarding headers that the gateway adds.
    pub(crate) reads_forwarding: bool,
}

pub(crate) struct Replicas {
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) writers: Arc<Mutex<ReadWriteSplit>>,
}

impl ActiveRoute {
    /// Takes over every part of the route's `old` version whose settings are the same. `fill` gives a new pool its backends.
    pub(super) fn new(
        settings: Route,
        old: Option<&ActiveRoute>,
        prober: &Arc<Prober>,
        mut fill: impl FnMut(&Upstream),
    ) -> ActiveRoute {
        let stats = old.map_or_else(|| Arc::new(RouteStats::new(&settings.name)), |old| old.stats.clone());
        let mut upstream = |service: &str, role: Role| {
            let mut kept = old.into_iter().flat_map(ActiveRoute::upstreams);
            kept.find(|kept| {
                kept.settings == settings.backends && kept.role == role && kept.service == service
            })
            .cloned()
            .unwrap_or_else(|| {
                let new = Upstream::new(
                    &settings.name,
                    service,
                    settings.backends.clone(),
                    role,
                    stats.clone(),
                    prober.clone(),
                );
                fill(&new);
                Arc::new(new)
            })
        };
        let replicas = settings.split.as_ref().zip(settings.services.first()).map(|(split, (service, _))| {
            let kept =
                old.filter(|old| old.settings.split == settings.split).and_then(|old| old.replicas.as_ref());
            let new = || Arc::new(Mutex::new(ReadWriteSplit::new(split.sticky_for)));
            let writers = kept.map_or_else(new, |kept| kept.writers.clone());
            Replicas { upstream: upstream(service, Role::Replicas(split.primary_tag.clone())), writers }
        });
        let role =
            settings.split.as_ref().map_or(Role::All, |split| Role::Primary(split.primary_tag.clone()));
        let pools: Vec<_> =
            settings.services.iter().map(|(service, _)| upstream(service, role.clone())).collect();
        let holders = old.map(|old| old.holders.clone()).unwrap_or_default();
        let limiter = settings.rate_limit.as_ref().map(|limit| {
            let kept = old.and_then(|old| old.limiter.clone()).filter(|kept| kept.settings == *limit);
            kept.unwrap_or_else(|| Arc::new(Limiter::new(&settings.name, limit.clone())))
        });
        let same_origin = old.filter(|old| {
            old.settings.cache
                && old.settings.site == settings.site
                && old.pools.iter().map(Arc::as_ptr).eq(pools.iter().map(Arc::as_ptr))
        });
        let cache_generation = same_origin.map_or_else(rand::random, |old| old.cache_generation);
        let keys = [
            Some(&settings.hash_by),
            settings.split_by.as_ref(),
            settings.split.as_ref().map(|split| &split.by),
            settings.rate_limit.as_ref().map(|limit| &limit.by),
        ];
        let reads_forwarding = settings.cache
            || settings.idempotency.is_some()
            || keys.iter().any(|key| matches!(key, Some(KeySource::Header(_))));
        ActiveRoute { settings, stats, pools, holders, replicas, limiter, cache_generation, reads_forwarding }
    }

    pub(crate) fn upstreams(&self) -> impl Iterator<Item = &Arc<Upstream>> {
        self.pools.iter().chain(self.replicas.as_ref().map(|replicas| &replicas.upstream))
    }

    /// The index of the pool that a request goes to, by the weights of the services.
    pub(crate) fn choose_pool(&self, head: Option<&Parts>, client: IpAddr) -> usize {
        if self.pools.len() < 2 {
            return 0;
        }
        // Hashed again, so that a hash policy on the same key still uses all backends of a service.
        let keyed = |source| balancing::hash(&request_key(source, head, client).to_le_bytes());
        let draw = self.settings.split_by.as_ref().map_or_else(rand::random, keyed) >> 32;
        let mut weights = self.settings.services.iter().map(|(_, weight)| u64::from(*weight));
        let (point, mut end) = ((draw * weights.clone().sum::<u64>()) >> 32, 0);
        let chosen = weights.position(|weight| {
            end += weight;
            point < end
        });
        chosen.unwrap_or(0)
    }

    /// The index of the pool with the backend that an affinity cookie names.
    pub(crate) fn pool_with(&self, token: u64) -> Option<usize> {
        self.pools.iter().position(|pool| pool.healthy_backend(token).is_some())
    }

    /// The chosen pool, and then those that stand in for it. Unreachable pools go last, so that nobody waits for them.
    pub(crate) fn pools_from(&self, chosen: usize) -> Vec<&Arc<Upstream>> {
        let mut pools = Vec::from_iter(self.pools[chosen..].iter().chain(&self.pools[..chosen]));
        pools.sort_by_cached_key(|pool| pool.is_unreachable());
        pools
    }

    pub(crate) fn check_address(&self, client: IpAddr) -> Result<(), Refusal> {
        if self.settings.addresses.admit(client) { Ok(()) } else { Err(Refusal::Forbidden) }
    }

    /// Applies the rate limit to a request, or without `head` to a TCP connection.
    pub(crate) async fn check_rate(
        &self,
        link: &Link,
        head: Option<&Parts>,
        client: IpAddr,
    ) -> Result<(), Refusal> {
        let Some(limiter) = &self.limiter else { return Ok(()) };
        let admitted = limiter.admit(link, request_key(&limiter.settings.by, head, client)).await;
        admitted.map_err(Refusal::RateLimited).inspect_err(|_| self.stats.rate_limited.add(1))
    }

    /// Takes one of the route's slots for concurrent requests.
    pub(crate) fn enter(&self, client: IpAddr) -> Result<RouteSlot, Refusal> {
        self.try_enter(client).ok_or_else(|| self.overloaded())
    }

    /// The same for a request that may still be answered without a slot.
    pub(crate) fn try_enter(&self, client: IpAddr) -> Option<RouteSlot> {
        self.holders.enter(&self.stats.in_flight, self.settings.max_concurrent.into(), client)
    }

    /// Counts a request that is refused for want of a slot.
    pub(crate) fn overloaded(&self) -> Refusal {
        self.stats.overloaded.add(1);
        Refusal::Overloaded
    }

    /// What the route's policy hashes, or 0 if it hashes nothing.
    pub(crate) fn hash(&self, head: Option<&Parts>, client: IpAddr) -> u64 {
        if self.settings.backends.pool.policy.uses_hash() {
            request_key(&self.settings.hash_by, head, client)
        } else {
            0
        }
    }
}
