//! Serves `/althing/v1/doctor`: the same findings, from facts that a member gathers over the peer port.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use etcd_port::Inspector;
use etcd_proto::etcdserverpb::StatusResponse;
use http::Request;
use keyspaces::Keyspaces;
use prost::Message;
use rpc::{Cause, Codec, Declined};
use service_kit::{ApiError, DEFAULT, Host, Identity, MemberInfo, Route, json};
use serving::http::Body;
use serving::routes::{Access, Outcome, handler};

use super::facts::{Facts, Finding, Member, State};
use super::{Problem, machine, members};
use crate::keyspace::describe_placement;
use crate::openapi;
use api_types::health::Condition;
use api_types::member_status::MemberStatus;
use client::CallError;
use futures_util::future::join_all;

pub(super) const PATH: &str = "/althing/v1/doctor";
const DESCRIBE: rpc::Method<(), Description> = rpc::Method::new(
    "doctor.status",
    Codec::EMPTY,
    Codec { encode: Description::encode, decode: Description::decode },
);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

const UNREADABLE: Declined = Declined::new("it cannot read its own state");

/// The doctor in a member. Any user may ask it, as any may run the command.
pub struct DoctorRoutes {
    /// Reaches the other members.
    pub host: Host,
    /// For the placement, and for group 0's measurements of the peers.
    pub keyspaces: Keyspaces,
    /// Reads this member.
    pub inspector: Inspector,
    /// Reads this member's status, and may block.
    pub status: Arc<dyn Fn() -> MemberStatus + Send + Sync>,
    /// `--heartbeat-interval`.
    pub heartbeat_interval: Duration,
    /// `--election-timeout`.
    pub election_timeout: Duration,
}

impl DoctorRoutes {
    /// Starts answering the other members.
    pub fn start(self) -> Arc<DoctorRoutes> {
        let doctor = Arc::new(self);
        let serving = doctor.clone();
        doctor.host.serve_peers(&DESCRIBE, move |()| {
            let doctor = serving.clone();
            async move {
                let mut description = doctor.describe().await?;
                conditions(&mut description.told).for_each(|it| doctor.host.redact_for_peer(it));
                Ok(description)
            }
        });
        doctor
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

    async fn examine(self: Arc<Self>, caller: Identity, _: Request<Body>) -> Outcome {
        let store = self.host.keyspace(DEFAULT)?;
        let read = tokio::time::timeout(members::QUORUM_TIMEOUT, store.barrier());
        let (mut members, read) = tokio::join!(self.members(), read);
        for state in members.iter_mut().filter_map(|member| member.state.as_mut().ok()) {
            conditions(&mut state.told).for_each(|condition| caller.redact(condition));
        }
        let topology = self.keyspaces.known_topology().ok().filter(|_| self.keyspaces.has_catalog());
        let has_quorum = matches!(read, Ok(Ok(())));
        // Asking waits for silent members, and the reminder needs it only below the supported version.
        let is_behind = self.keyspaces.default_store().version() < self.keyspaces.supported_version();
        let upgrade =
            if has_quorum && is_behind { self.keyspaces.upgrade_status().await.map(Some) } else { Ok(None) };
        let unasked = upgrade
            .as_ref()
            .err()
            .map(|error| Finding::unasked("upgrade", "the cluster version", &error.to_string()));
        let facts = Facts {
            upgrade: upgrade.unwrap_or(None).map(crate::upgrade::describe),
            placement: topology
                .map(|topology| describe_placement(&self.keyspaces, topology, &self.host.members())),
            heartbeat_interval: self.heartbeat_interval,
            election_timeout: self.election_timeout,
            machine: machine::examine(None).map_err(ApiError::internal)?,
            members: Ok(members),
            endpoints: Vec::new(),
            peer_tests: Vec::new(),
            has_quorum,
            unreached_are_up: false,
            own_certificate: None,
        };
        let mut findings = super::findings(&facts);
        findings.extend(unasked);
        findings.extend(super::coverage::summary(&findings));
        let problems: Vec<_> = super::problems(&findings).iter().map(Problem::to_json).collect();
        let findings: Vec<_> = findings.iter().map(Finding::to_json).collect();
        Ok(json::ok(&serde_json::json!({ "findings": findings, "problems": problems })))
    }

    async fn members(&self) -> Vec<Member> {
        let members = self.host.members();
        let ask = |id| async move {
            let (asked_at, started) = (SystemTime::now(), Instant::now());
            (self.ask(id).await, (asked_at, started.elapsed()))
        };
        let answers = join_all(members.iter().map(|member| ask(member.id))).await;
        let examine = |(member, (answer, asked)): (MemberInfo, (Result<Description, Cause>, _))| {
            let id = member.id.0;
            let state = match answer {
                Ok(answer) => Ok(answer.into_state(asked, self.round_trip(id))),
                Err(_) if self.keyspaces.members_losing_large_packets().contains(&member.id) => {
                    Err(CallError::unreachable("the link to it drops large packets"))
                }
                Err(Cause::Disconnected) => Err(CallError::unreachable("there is no connection to it")),
                Err(Cause::DeclinedBecause(reason)) => Err(CallError::unreachable(reason.to_string())),
                Err(_) => Err(CallError::unreachable("it is paused, overloaded or cut off")),
            };
            let (is_learner, has_started) = (member.is_learner(), member.is_started());
            let name = if has_started { member.name } else { format!("{id:x}") };
            Member { id, name, is_learner, has_started, client_urls: member.client_urls, state }
        };
        members.into_iter().zip(answers).map(examine).collect()
    }

    async fn ask(&self, member: types::NodeId) -> Result<Description, Cause> {
        if member.0 == self.host.member_id() {
            return self.describe().await.map_err(Cause::DeclinedBecause);
        }
        self.host.rpc().call(member, &DESCRIBE, &(), PEER_TIMEOUT).await.map_err(rpc::CallError::cause)
    }

    async fn describe(&self) -> Result<Description, Declined> {
        let status = self.inspector.status().await.ok_or(UNREADABLE)?;
        let read = self.status.clone();
        Ok(Description { status, told: serving::spawn_blocking(move || read()).await? })
    }

    /// From the transport's own probes; zero to this member itself.
    fn round_trip(&self, id: u64) -> Duration {
        let peers = self.keyspaces.default_store().metrics().peers();
        let probes = peers.iter().find(|(peer, _)| peer.0 == id).map(|(_, peer)| peer.round_trip.snapshot());
        let Some(probes) = probes else { return Duration::ZERO };
        let mean = probes.sum_seconds / probes.count.max(1) as f64;
        // One pause of the peer would raise the mean for a long time, so the median's bucket caps it.
        let median = probes.buckets.iter().find(|(_, count)| 2 * count >= probes.count);
        Duration::from_secs_f64(median.map_or(mean, |(bound, _)| mean.min(*bound)))
    }
}

fn conditions(status: &mut MemberStatus) -> impl Iterator<Item = &mut Condition> {
    status.conditions.iter_mut().chain(&mut status.rare_failures)
}

/// What a member says about itself.
pub(super) struct Description {
    pub status: StatusResponse,
    pub told: MemberStatus,
}

impl Description {
    fn encode(&self) -> Bytes {
        [self.status.encode_length_delimited_to_vec(), (Codec::JSON.encode)(&self.told).into()]
            .concat()
            .into()
    }

    fn decode(mut bytes: Bytes) -> Option<Description> {
        let status = StatusResponse::decode_length_delimited(&mut bytes).ok()?;
        Some(Description { status, told: (Codec::JSON.decode)(bytes)? })
    }

    fn into_state(self, asked: (SystemTime, Duration), round_trip: Duration) -> State {
        members::state(self.status.into(), round_trip, self.told, asked)
    }
}
