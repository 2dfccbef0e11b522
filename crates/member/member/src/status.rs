//! Puts together what this member says about itself, and serves it. It needs no quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api_types::backup::status::{BackupStatus, DEVELOPMENT_TOKEN};
use api_types::groups::GroupStatus;
use api_types::member_status::{
    AdvertisedPort, ExposedPort, MemberStatus, ModelStatus, PATH, ReplicaStatus, SharedSetting,
};
use config::url::Address;
use keyspaces::{DEFAULT, LocalReplica, RunningGroup, Usage};
use node::Outage;
use service_kit::{ApiError, Identity, Route, json};
use serving::client_port::ListenerKind;
use serving::routes::{Access, Operation, Schema, handler};

use crate::{Context, keyspace_guard};

/// A start may have to extend a log.
const START_BYTES: u64 = 1 << 20;

impl Context {
    /// This member's parts and their health. It reads a few files, and may wait for a state machine's lock.
    pub fn status(&self) -> MemberStatus {
        // This comes first, since it renews a condition.
        let restart_obstacles = self.restart_obstacles();
        let (default, report) = (self.keyspaces.default_store(), self.collectors.health());
        let (metrics, process) = (default.metrics(), serving::process::read().unwrap_or_default());
        let [p50, p99] = [50, 99].map(|percent| crate::health::recent_latencies(self, percent));
        let replicas = self.keyspaces.replicas();
        // With `--peer-client-cert-file` it shows another certificate when it dials.
        let dialing =
            self.keyspaces.config().peer_tls.as_ref().filter(|_| self.config.peer_dialing.is_some());
        let certificates =
            self.certificates.iter().filter_map(|(port, tls)| Some((*port, tls.expires_at()?)));
        let certificates =
            certificates.chain(dialing.and_then(|tls| Some(("peer client", tls.dialing.expires_at()?))));
        let mut groups = self.group_statuses();
        groups.retain(|group| group.keyspace != DEFAULT);
        let unclean_starts = default.transport().starts().unclean_starts();
        let mut status = MemberStatus {
            release: Some(env!("CARGO_PKG_VERSION").to_owned()),
            models: self
                .keyspaces
                .models()
                .iter()
                .map(|model| model_status(model.name(), &replicas))
                .collect(),
            services: self.started_services.get().into_iter().flatten().map(ToString::to_string).collect(),
            groups,
            conditions: report.conditions,
            requests: report.requests,
            symptoms: self.health.symptoms(),
            is_disk_unfit: budget::disk::is_full()
                || budget::disk::is_spared()
                || self.keyspaces.is_disk_too_slow(default.id()),
            open_work: Some(self.collectors.open_work()),
            is_encrypted: self.config.encryption.is_some(),
            heartbeat_interval_ms: Some(self.config.heartbeat.as_millis() as u64),
            election_timeout_ms: Some(self.config.election_timeout.as_millis() as u64),
            clock_seconds: Some(timing::unix_now().as_secs_f64()),
            log_sync_p50_seconds: p50.log_sync,
            log_sync_p99_seconds: p99.log_sync,
            round_trip_p50_seconds: p50.round_trip.map(|(seconds, _)| seconds),
            round_trip_p99_seconds: p99.round_trip.map(|(seconds, _)| seconds),
            farthest_peer: p99.round_trip.map(|(_, peer)| format!("{:x}", peer.0)),
            cpu_wait_seconds: self.health.cpu_wait_seconds(),
            retransmitted_share: self.health.retransmitted_share(),
            inodes_free: budget::disk::free_inodes(),
            advertised_ports: Some(self.advertised_ports()),
            files_open: process.open_fds,
            files_max: process.max_fds,
            certificates: certificates
                .map(|(port, end)| (port.to_owned(), timing::unix_time(end).as_secs_f64()))
                .collect(),
            peer_port_accepts_clients: self.peer_port_accepts_clients(),
            has_no_vote: !default.voters().0.contains(&default.id()),
            is_recovering: default.is_recovering(),
            is_stalled: default.outage() == Some(Outage::Stalled),
            damaged_records: metrics.damaged_at_start.get() + metrics.scrub_damage.get(),
            rebuilds: metrics.state_rebuilds.get(),
            mismatches: metrics.state_mismatches.get(),
            uptime_seconds: self.health.started.elapsed().as_secs(),
            silent_members: in_hex(&self.health.silent_members()),
            large_packets_lost_from: in_hex(&self.keyspaces.members_losing_large_packets()),
            dial_errors: self.dial_errors(),
            unclean_starts: unclean_starts.into_iter().map(|unix_ms| unix_ms as f64 / 1000.0).collect(),
            restart_obstacles,
            rereads_configuration: self.health.rehearsal.get().is_some(),
            rare_failures: self.health.rare_failures(),
            settings: self.config.shared.iter().map(shared_setting).collect(),
            listened_ports: self.listened_ports().into_iter().collect(),
            exposed_ports: self.exposed_ports(),
            backups: Some(BackupStatus {
                has_destination: self.config.backup.is_some(),
                is_development: self.config.token == DEVELOPMENT_TOKEN,
                ..report.backups
            }),
            ..MemberStatus::default()
        };
        replicas.iter().for_each(|replica| replica.handle.describe(&mut status));
        status
    }

    fn dial_errors(&self) -> Vec<(String, String)> {
        let peers = self.keyspaces.default_store().metrics().peers();
        peers
            .iter()
            .filter_map(|(id, peer)| Some((format!("{:x}", id.0), peer.dial_failure()?.error)))
            .collect()
    }

    /// The gossip port is not for clients, and a Consul node on loopback is meant for none but its own machine's.
    fn advertised_ports(&self) -> Vec<AdvertisedPort> {
        let mut ports = self.config.ports.advertised(self.keyspaces.default_store().id());
        ports.extend(self.catalog_ports.advertised());
        let is_local =
            |address: &str| address.parse::<std::net::SocketAddr>().is_ok_and(|it| it.ip().is_loopback());
        ports.retain(|port| match port.listener.as_str() {
            "gossip" => false,
            config::ports::CONSUL_NODE => !is_local(&port.address),
            _ => true,
        });
        let catalog = self.keyspaces.catalog();
        let serves = |name: &str| {
            if self.services.iter().any(|service| service.name() == name && service.port_needs().is_some()) {
                return name.to_owned();
            }
            catalog.keyspace(name).map(|keyspace| keyspace.model.clone()).unwrap_or_default()
        };
        let ports = ports.into_iter().map(|port| AdvertisedPort {
            serves: serves(&port.listener),
            name: port.listener,
            address: port.address,
            is_tls: port.is_tls,
        });
        ports.collect()
    }

    /// The ports on the network that ask for no login and no certificate. DNS, the gateway and gossip have no logins at all.
    fn exposed_ports(&self) -> Vec<ExposedPort> {
        let catalog = self.keyspaces.catalog();
        let ports = self.config.ports.with_catalog(&catalog);
        let is_auth_on = self.host.users().is_enabled();
        let client_urls = self.config.listen_client.iter().filter(|(_, kind)| *kind != ListenerKind::Metrics);
        let client = client_urls.map(|(url, _)| ("client", ports.demands_of_client_url(url), None));
        let others = ports.demands().filter(|(port, _)| !matches!(&*port.name, "dns" | "gateway" | "gossip"));
        let others = others.map(|(port, demands)| {
            let name = port.name.strip_suffix(config::ports::SENTINEL_SUFFIX).unwrap_or(&port.name);
            (port.name.as_str(), demands, catalog.keyspace(name))
        });
        let mut exposed = Vec::new();
        for (name, written, keyspace) in client.chain(others) {
            let demands = keyspace.map_or(written, |keyspace| keyspace_guard::effective(written, keyspace));
            let is_protected = demands.own_machine && !written.own_machine && !is_auth_on;
            let port = ExposedPort { name: name.to_owned(), is_protected };
            if (is_protected || demands.are_open_to_network(is_auth_on)) && !exposed.contains(&port) {
                exposed.push(port);
            }
        }
        exposed
    }

    fn listened_ports(&self) -> BTreeSet<(String, u16)> {
        let ports = self.config.ports.listen.iter().filter_map(|named| match named.url.address {
            Address::Tcp { port, .. } => Some((named.name.clone(), port)),
            Address::Unix(_) => None,
        });
        ports.collect()
    }

    fn peer_port_accepts_clients(&self) -> bool {
        let of = |port| self.certificates.iter().find(|(name, _)| *name == port).map(|(_, tls)| tls);
        of("peer").zip(of("client")).is_some_and(|(peer, client)| peer.accepts_clients_of(client))
    }

    /// What a running member does without, and a start would fail for. Each is also a condition.
    fn restart_obstacles(&self) -> Vec<String> {
        let mut obstacles = crate::tls_files::failures(self);
        if budget::disk::space().is_some_and(|space| space.free_bytes < START_BYTES) {
            obstacles.push("its disk is full".to_owned());
        } else if crate::health::is_out_of_inodes() {
            obstacles.push("its disk has no inodes left".to_owned());
        }
        if let Some(mut condition) = crate::health::check_restart(self) {
            // Every user may read the obstacles.
            condition.redact(|_| !self.host.users().is_enabled());
            obstacles.push(condition.cause);
        }
        obstacles
    }

    /// This member's replicas of all consensus groups, that of `default` first.
    pub fn group_statuses(&self) -> Vec<GroupStatus> {
        self.keyspaces.groups().iter().map(|group| group_status(group)).collect()
    }
}

pub(crate) fn route(context: &Context) -> Route {
    let operation =
        Operation::new("member", "getMemberStatus", "Read this member's models, services and health")
            .response(200, "What the member that answers says about itself.", Schema::of::<MemberStatus>());
    let answer = handler(&Arc::new(context.clone()), async |context: Arc<Context>, caller: Identity, _| {
        let mut status =
            serving::spawn_blocking(move || context.status()).await.map_err(ApiError::internal)?;
        status.conditions.iter_mut().chain(&mut status.rare_failures).for_each(|it| caller.redact(it));
        Ok(json::ok(&status))
    });
    Route::get(PATH, Access::User, Some(operation), answer)
}

fn shared_setting(setting: &config::SharedSetting) -> SharedSetting {
    SharedSetting {
        name: setting.name.to_owned(),
        value: setting.value.clone(),
        must_agree: setting.must_agree,
    }
}

fn model_status(model: &str, replicas: &[LocalReplica]) -> ModelStatus {
    let status = |LocalReplica { keyspace, shard, handle, .. }: &LocalReplica| {
        let Usage { size_bytes, quota_bytes } = handle.usage();
        ReplicaStatus { keyspace: keyspace.clone(), shard: *shard, size_bytes, quota_bytes }
    };
    let replicas = replicas.iter().filter(|replica| replica.model == model).map(status).collect();
    ModelStatus { name: model.to_owned(), replicas }
}

fn group_status(group: &RunningGroup) -> GroupStatus {
    let RunningGroup { keyspace, shard, node, .. } = group;
    let Usage { size_bytes, quota_bytes } = group.usage();
    let (metrics, (voters, quorum)) = (node.metrics(), node.voters());
    let faults = metrics.damaged_at_start.get() + metrics.scrub_damage.get() + metrics.state_mismatches.get();
    GroupStatus {
        keyspace: keyspace.clone(),
        shard: *shard as u64,
        has_leader: node.leader().is_some() && !node.has_failed(),
        is_leader: metrics.is_leader.load(Ordering::Relaxed),
        is_catching_up: node.waiting().is_some(),
        is_damaged: faults > 0 || node.state_fault().is_some(),
        is_stalled: node.outage() == Some(Outage::Stalled),
        is_recovering: node.is_recovering(),
        voters: voters.iter().map(|voter| format!("{:x}", voter.0)).collect(),
        quorum,
        term: node.epoch(),
        index: metrics.proposals_committed.get(),
        applied: metrics.proposals_applied.get(),
        size_bytes,
        quota_bytes,
    }
}

fn in_hex(members: &[types::NodeId]) -> Vec<String> {
    members.iter().map(|member| format!("{:x}", member.0)).collect()
}
