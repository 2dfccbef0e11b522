//! Serves `/althing/v1/doctor`: the same findings, from facts that a member gathers over the peer port.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use etcd::Inspector;
use etcd::proto::etcdserverpb::StatusResponse;
use http::Request;
use keyspaces::Keyspaces;
use prost::Message;
use rpc::{Cause, Codec};
use service_kit::{ApiError, DEFAULT, Host, Identity, MemberInfo, Route, json};
use serving::http::Body;
use serving::routes::{Access, Outcome, handler};

use super::facts::{Facts, Finding, Member, State};
use super::{machine, members};
use crate::keyspace::describe_placement;
use crate::openapi;
use client::CallError;
use client::metrics_page::Page;

const PATH: &str = "/althing/v1/doctor";
const DESCRIBE: rpc::Method<(), Description> = rpc::Method::new(
    "doctor",
    Codec::EMPTY,
    Codec { encode: Description::encode, decode: Description::decode },
);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// Lines of the metrics that no finding needs. They are most of the page, and grow with the routes.
const OMITTED_PREFIXES: [&str; 3] = ["#", "grpc_", "althing_gateway_"];

/// The doctor in a member. Any user may ask it, as any may run the command.
pub struct DoctorRoutes {
    /// Reaches the other members.
    pub host: Host,
    /// For the placement, and for group 0's measurements of the peers.
    pub keyspaces: Keyspaces,
    /// Reads this member.
    pub inspector: Inspector,
    /// `--heartbeat-interval`.
    pub heartbeat_interval: Duration,
    /// `--election-timeout`.
    pub election_timeout: Duration,
}

impl DoctorRoutes {
    /// Starts answering the other members.
    pub fn start(self) -> Arc<DoctorRoutes> {
        let inspector = self.inspector.clone();
        self.host.serve_peers(&DESCRIBE, move |()| describe(inspector.clone()));
        Arc::new(self)
    }

    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        vec![
            Route::get(PATH, Access::User, Some(openapi::doctor()), handler(self, Self::examine)),
            Route::any(
                PATH,
                Access::User,
                handler(&(), async |(), _, request| Err(ApiError::no_route(&request))),
            ),
        ]
    }

    async fn examine(self: Arc<Self>, _: Identity, _: Request<Body>) -> Outcome {
        let store = self.host.keyspace(DEFAULT)?;
        let read = tokio::time::timeout(members::QUORUM_TIMEOUT, store.barrier());
        let (members, read) = tokio::join!(self.members(), read);
        let topology = self.keyspaces.known_topology().ok().filter(|_| self.keyspaces.has_catalog());
        let has_quorum = matches!(read, Ok(Ok(())));
        // Asking waits for silent members, and the reminder needs it only below the supported version.
        let is_behind = self.keyspaces.default_store().version() < self.keyspaces.supported_version();
        let upgrade = if has_quorum && is_behind { self.keyspaces.upgrade_status().await.ok() } else { None };
        let facts = Facts {
            upgrade: upgrade.map(crate::upgrade::describe),
            placement: topology.map(|topology| describe_placement(&topology, &self.host.members())),
            heartbeat_interval: self.heartbeat_interval,
            election_timeout: self.election_timeout,
            machine: machine::examine(None).map_err(ApiError::internal)?,
            members: Ok(members),
            has_quorum,
            own_certificate: None,
        };
        let findings: Vec<_> = super::findings(&facts).iter().map(Finding::to_json).collect();
        Ok(json::ok(&serde_json::json!({ "findings": findings })))
    }

    async fn members(&self) -> Vec<Member> {
        let asked_at = SystemTime::now();
        let (own, peers) =
            tokio::join!(describe(self.inspector.clone()), self.host.ask_peers(&DESCRIBE, &(), PEER_TIMEOUT));
        let examine = |member: MemberInfo| {
            let id = member.id.0;
            let answer = match peers.iter().find(|peer| peer.id == id) {
                Some(peer) => peer.answer.clone().map_err(rpc::CallError::cause),
                None if id == self.host.member_id() => own.clone().ok_or(Cause::Declined),
                None => Err(Cause::Disconnected),
            };
            let state = match answer {
                Ok(answer) => Ok(answer.into_state(asked_at, self.round_trip(id))),
                Err(Cause::Disconnected) => Err(CallError::unreachable("there is no connection to it")),
                Err(_) if id == self.host.member_id() => {
                    Err(CallError::unreachable("it cannot read its own state"))
                }
                Err(_) => {
                    Err(CallError::unreachable("it is paused, overloaded, cut off, or an older version"))
                }
            };
            let (is_learner, has_started) = (member.is_learner(), member.is_started());
            let name = if has_started { member.name } else { format!("{id:x}") };
            Member { id, name, is_learner, has_started, state }
        };
        self.host.members().into_iter().map(examine).collect()
    }

    /// The mean of the transport's own probes; zero to this member itself.
    fn round_trip(&self, id: u64) -> Duration {
        let peers = self.keyspaces.default_store().metrics().peers();
        let probes = peers.iter().find(|(peer, _)| peer.0 == id).map(|(_, peer)| peer.round_trip.snapshot());
        let mean = probes.map_or(0.0, |probes| probes.sum_seconds / probes.count.max(1) as f64);
        Duration::from_secs_f64(mean)
    }
}

/// What a member says about itself.
#[derive(Clone)]
struct Description {
    status: StatusResponse,
    metrics: String,
}

async fn describe(inspector: Inspector) -> Option<Description> {
    let status = inspector.status().await?;
    let metrics =
        tokio::task::spawn_blocking(move || inspector.metrics()).await.ok().flatten().unwrap_or_default();
    let is_needed = |line: &&str| !OMITTED_PREFIXES.iter().any(|prefix| line.starts_with(prefix));
    Some(Description { status, metrics: metrics.split_inclusive('\n').filter(is_needed).collect() })
}

impl Description {
    fn encode(&self) -> Bytes {
        [&self.status.encode_length_delimited_to_vec(), self.metrics.as_bytes()].concat().into()
    }

    fn decode(mut bytes: Bytes) -> Option<Description> {
        let status = StatusResponse::decode_length_delimited(&mut bytes).ok()?;
        Some(Description { status, metrics: String::from_utf8_lossy(&bytes).into_owned() })
    }

    fn into_state(self, asked_at: SystemTime, round_trip: Duration) -> State {
        members::state(self.status.into(), round_trip, Some((Page(self.metrics), asked_at + round_trip / 2)))
    }
}
