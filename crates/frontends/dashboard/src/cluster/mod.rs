//! Gathers every member's figures. The browser talks to one member only, which asks the others over the peer port: so it needs no
//! route to them, and no login there.

mod figures;
mod gateway;
mod history;

use std::sync::Arc;
use std::time::Duration;

use consensus_dispatch::ProtocolNumber;
use etcd_machine::{MONITORING_ROLE, Need, Scope, Verb};
use keyspaces::{DEFAULT, ETCD, Keyspaces, LocatedKeyspace};
use rpc::{Cause, Codec, Method};
use schemars::JsonSchema;
use serde::Serialize;
use service_kit::{ApiError, Host, Identity};
use types::ColdSort;

pub use figures::{Figures, Histogram, RedisPort, Replica, RingReplica};
use gateway::GatewayFigures;
pub use gateway::{Breaker, EjectedBackend, RouteFigures};
use history::{History, Point, SAMPLE_SECONDS};
pub(crate) use history::{Range, Series};

/// What a member tells another.
struct Question<R> {
    method: Method<(), R>,
    answer: fn(&dyn Source) -> R,
    /// Removes from an answer what another member must not get.
    for_peer: fn(&Host, &mut R),
}

const FIGURES: Question<Figures> = Question {
    method: Method::new("dashboard.figures", Codec::EMPTY, Codec::JSON),
    answer: |source| source.figures(),
    for_peer: |host, figures| figures.conditions.iter_mut().for_each(|it| host.redact_for_peer(it)),
};
const GATEWAY: Question<Option<GatewayFigures>> = Question {
    method: Method::new("dashboard.gateway", Codec::EMPTY, Codec::JSON),
    answer: |source| source.routes().map(GatewayFigures::of),
    for_peer: |_, _| {},
};

/// Takes the name of a range.
const HISTORY: Method<String, Vec<Point>> = Method::new("dashboard.history", Codec::JSON, Codec::JSON);

/// A member that takes longer is shown as not responding.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads this member's counters. It may block.
pub trait Source: Send + Sync + 'static {
    /// The member's own.
    fn figures(&self) -> Figures;

    /// Its gateway's routes; `None` if it has no gateway.
    fn routes(&self) -> Option<Vec<RouteFigures>>;
}

pub(crate) struct Cluster {
    host: Host,
    keyspaces: Keyspaces,
    source: Box<dyn Source>,
    /// One reading at a time, however many viewers there are.
    reading: tokio::sync::Mutex<()>,
    history: tokio::sync::Mutex<History>,
}

/// The answer of `GET cluster`. Ids are hexadecimal.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Overview {
    cluster_id: String,
    served_by: String,
    members: Vec<Member>,
    keyspaces: Vec<Keyspace>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Member {
    id: String,
    /// Empty until it has started once.
    name: String,
    client_urls: Vec<String>,
    /// It was added as a learner. A member that lacks a vote only because enough others have one is none.
    is_learner: bool,
    zone: Option<String>,
    is_draining: bool,
    state: State,
    /// The member's totals, as the page needs them.
    #[schemars(with = "Option<serde_json::Map<String, serde_json::Value>>")]
    figures: Option<Figures>,
}

#[derive(Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
enum State {
    /// It answers.
    Up,
    /// There is no connection to it.
    Down,
    /// It is connected but does not answer: it is paused, overloaded, or of a version without the dashboard.
    Silent,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Keyspace {
    name: String,
    model: String,
    consensus: String,
    /// Null if it is on every member.
    replicas: Option<u32>,
    /// Of each shard, as this member knows.
    leaders: Vec<Option<String>>,
}

/// The answer of `GET gateways`.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Gateways {
    gateways: Vec<Gateway>,
    /// The names of the members that did not answer, whose figures are missing.
    unanswered: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct Gateway {
    /// The id of the member that runs it.
    member: String,
    #[serde(flatten)]
    figures: GatewayFigures,
}

impl Cluster {
    pub(crate) fn start(host: &Host, keyspaces: Keyspaces, source: Box<dyn Source>) -> Arc<Cluster> {
        let cluster = Arc::new(Cluster {
            host: host.clone(),
            keyspaces,
            source,
            reading: Default::default(),
            history: Default::default(),
        });
        cluster.serve(&FIGURES);
        cluster.serve(&GATEWAY);
        let serving = cluster.clone();
        host.serve_peers(&HISTORY, move |range: String| {
            let cluster = serving.clone();
            async move { Ok(cluster.history.lock().await.points(&range)) }
        });
        host.spawn(serving::supervise("dashboard history", cluster.clone(), Self::record_history));
        cluster
    }

    /// Any user may see it, as with etcd's `Status` and `MemberList`. Its conditions name only what `reader` may read.
    pub(crate) async fn overview(self: &Arc<Self>, reader: &Identity) -> Overview {
        let mut answers = self.ask_all(&FIGURES).await;
        // As with conditions, names are left out while the rights cannot be read.
        let may_monitor = matches!(reader.allows(&[Need::BuiltIn(MONITORING_ROLE)]), Ok(true));
        for figures in answers.iter_mut().filter_map(|(_, answer)| answer.as_mut().ok()) {
            if !may_monitor {
                figures.redis.iter_mut().for_each(|port| port.unknown_commands.clear());
            }
            figures.conditions.iter_mut().for_each(|condition| reader.redact(condition));
        }
        let (catalog, mut members) = (self.keyspaces.catalog(), Vec::new());
        for member in self.host.members() {
            let position = answers.iter().position(|(id, _)| *id == member.id.0);
            let answer = position.map_or(Err(State::Down), |position| answers.swap_remove(position).1);
            members.push(Member {
                id: hex(member.id.0),
                is_learner: member.is_learner() && !catalog.is_full_member(member.id),
                zone: catalog.zone(member.id).map(str::to_owned),
                is_draining: catalog.is_draining(member.id),
                name: member.name,
                client_urls: member.client_urls,
                state: answer.as_ref().err().copied().unwrap_or(State::Up),
                figures: answer.ok(),
            });
        }
        members.cold_sort_by(|a, b| a.name.cmp(&b.name));
        let (cluster_id, served_by) = (hex(self.host.cluster_id()), hex(self.host.member_id()));
        Overview { cluster_id, served_by, members, keyspaces: self.describe_keyspaces() }
    }

    /// The members' gateways, with the routes that the caller may read.
    pub(crate) async fn gateways(self: &Arc<Self>, identity: &Identity) -> Result<Gateways, ApiError> {
        let may_read = identity.filter_in(Scope::Routes, Verb::Read)?;
        let mut gateways = Vec::new();
        let mut unanswered = Vec::new();
        for (id, answer) in self.ask_all(&GATEWAY).await {
            match answer {
                Ok(Some(mut figures)) => {
                    figures.routes.retain(|route| may_read(&route.name));
                    gateways.push(Gateway { member: hex(id), figures });
                }
                Ok(None) => {}
                Err(_) => unanswered.push(self.name_of(id)),
            }
        }
        Ok(Gateways { gateways, unanswered })
    }

    /// The sum of the members that answer, or the history of the one with this hexadecimal id.
    pub(crate) async fn history(&self, range: Range, member: Option<String>) -> Series {
        let own = (self.host.member_id(), Ok(self.history.lock().await.points(range.name)));
        let peers = self.host.ask_peers(&HISTORY, &range.name.to_owned(), PEER_TIMEOUT).await;
        let all = peers.into_iter().map(|peer| (peer.id, peer.answer)).chain([own]);
        let mut points = Vec::new();
        let mut unanswered = Vec::new();
        for (id, answer) in all.filter(|(id, _)| member.as_ref().is_none_or(|member| *member == hex(*id))) {
            match answer {
                Ok(answer) => points.extend(answer),
                Err(_) => unanswered.push(self.name_of(id)),
            }
        }
        range.series(points, unanswered, timing::unix_now().as_secs())
    }

    /// A member that has never started has only its id.
    fn name_of(&self, id: u64) -> String {
        let named =
            self.host.members().into_iter().find(|member| member.id.0 == id && !member.name.is_empty());
        named.map_or_else(|| hex(id), |member| member.name)
    }

    async fn record_history(self: Arc<Self>) {
        loop {
            let now = timing::unix_now();
            let next = Duration::from_secs((now.as_secs() + 1).next_multiple_of(SAMPLE_SECONDS));
            tokio::time::sleep(next - now).await;
            if let Ok(figures) = self.clone().read(FIGURES.answer).await {
                self.history.lock().await.record(figures);
            }
        }
    }

    fn describe_keyspaces(&self) -> Vec<Keyspace> {
        let store = self.keyspaces.default_store();
        let default = Keyspace {
            name: DEFAULT.to_owned(),
            model: ETCD.to_owned(),
            consensus: store.protocol().to_string(),
            replicas: None,
            leaders: vec![store.leader().map(|leader| hex(leader.0))],
        };
        let describe = |LocatedKeyspace { keyspace, shards }| Keyspace {
            consensus: consensus_name(&keyspace),
            name: keyspace.name,
            model: keyspace.model,
            replicas: keyspace.replicas,
            leaders: shards.iter().map(|shard| shard.leader.map(|leader| hex(leader.0))).collect(),
        };
        let catalog = self.keyspaces.catalog();
        let others = catalog.keyspaces().iter().filter_map(|keyspace| self.keyspaces.locate(&keyspace.name));
        [default].into_iter().chain(others.map(describe)).collect()
    }

    fn serve<R: Send + 'static>(self: &Arc<Self>, question: &Question<R>) {
        let (serving, answer, for_peer) = (self.clone(), question.answer, question.for_peer);
        self.host.serve_peers(&question.method, move |()| {
            let cluster = serving.clone();
            async move {
                let mut answer = cluster.clone().read(answer).await?;
                for_peer(&cluster.host, &mut answer);
                Ok(answer)
            }
        });
    }

    /// Every member's id and answer, this one's included.
    async fn ask_all<R: Send + 'static>(
        self: &Arc<Self>,
        question: &Question<R>,
    ) -> Vec<(u64, Result<R, State>)> {
        let (own, peers) = tokio::join!(
            self.clone().read(question.answer),
            self.host.ask_peers(&question.method, &(), PEER_TIMEOUT),
        );
        let mut answers = vec![(self.host.member_id(), own.map_err(|_| State::Silent))];
        for peer in peers {
            let answer = peer.answer.map_err(|error| match error.cause() {
                Cause::Disconnected => State::Down,
                _ => State::Silent,
            });
            answers.push((peer.id, answer));
        }
        answers
    }

    /// There may be thousands of routes, so this takes a thread of its own.
    async fn read<R: Send + 'static>(
        self: Arc<Self>,
        read: fn(&dyn Source) -> R,
    ) -> Result<R, rpc::Declined> {
        let _reading = self.reading.lock().await;
        let cluster = self.clone();
        Ok(serving::spawn_blocking(move || read(&*cluster.source)).await?)
    }
}

fn hex(id: u64) -> String {
    format!("{id:x}")
}

fn consensus_name(keyspace: &keyspaces::Keyspace) -> String {
    match keyspace.ring {
        Some(_) => "none".to_owned(),
        None => ProtocolNumber(keyspace.protocol).to_string(),
    }
}
