//! Serves `/althing/v1/placement`. Any user may read; starting and ending a drain need role `root`.

use std::sync::Arc;

use http::{Method, Request};
use keyspaces::{Action, DEFAULT, Keyspaces, Load, Topology};
use node::MemberInfo;
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Outcome, handler, path_parameter};
use types::NodeId;

use super::routes::refusal;
use crate::openapi;
use api_types::placement::{
    DrainState, MemberLoad, MemberName, Move, Moved, PATH, PlacedShard, Placement, Role, ZoneLoss,
};

/// The API for placement.
pub struct PlacementRoutes {
    /// The member.
    pub host: Host,
    /// What is administered.
    pub keyspaces: Keyspaces,
}

/// The id and name of the member `id` among `members`.
pub(super) fn member_name(id: NodeId, members: &[MemberInfo]) -> MemberName {
    let name = members.iter().find(|member| member.id == id).map(|member| member.name.clone());
    MemberName { id: format!("{:x}", id.0), name: name.unwrap_or_default() }
}

impl PlacementRoutes {
    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let (drain, change) = (format!("{PATH}/drains/{{id}}"), handler(self, Self::change_drain));
        vec![
            Route::get(PATH, Access::User, Some(openapi::show_placement()), handler(self, Self::get)),
            Route::put(&drain, Access::Root, Some(openapi::drain_member()), change.clone()),
            Route::delete(&drain, Access::Root, Some(openapi::undrain_member()), change),
            Route::fallback(
                PATH,
                Access::User,
                handler(&(), async |(), _, request| Err(ApiError::no_route(&request))),
            ),
        ]
    }

    async fn get(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&self.read(&request.map(drop)).await?))
    }

    async fn change_drain(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let id = path_parameter(&request, "id");
        let (member, is_draining) = (parse_id(id)?, request.method() == Method::PUT);
        let changed = match is_draining {
            true => self.keyspaces.drain(member).await,
            false => self.keyspaces.undrain(member).await,
        };
        changed.map_err(refusal)?;
        caller.audit(format_args!("set draining of the member {id} to {is_draining}"));
        Ok(json::ok(&serde_json::json!({ "id": id, "draining": is_draining })))
    }

    async fn read(&self, request: &Request<()>) -> Result<Placement, ApiError> {
        let topology = match json::query(request, "local").as_deref() {
            None | Some("false") => self.keyspaces.topology().await,
            Some("true") => self.keyspaces.known_topology(),
            Some(_) => return Err(ApiError::invalid("the parameter local must be true or false")),
        };
        let mut topology = topology.map_err(refusal)?;
        let drained = json::query(request, "drain");
        if let Some(id) = &drained {
            topology = topology.with_drained(parse_id(id)?).map_err(|error| refusal(error.into()))?;
        }
        let mut placement = describe(&topology, &self.host.members());
        // The planner starts with the catalog, which a drain would create.
        if drained.is_none() && !self.keyspaces.has_catalog() {
            placement.moves.clear();
        }
        Ok(placement)
    }
}

/// What the planner says about a cluster, with the names of its `members`.
pub fn describe(topology: &Topology, members: &[MemberInfo]) -> Placement {
    let mut shards = Vec::new();
    for keyspace in topology.catalog.keyspaces().iter().filter(|keyspace| keyspace.replicas.is_some()) {
        for (shard, group) in keyspace.groups.iter().enumerate() {
            let hosts = group.hosts().into_iter().map(|host| member_name(host, members)).collect();
            shards.push(PlacedShard { keyspace: keyspace.name.clone(), shard, hosts });
        }
    }
    let losses = topology.zone_losses().into_iter();
    Placement {
        members: topology.loads().into_iter().map(|load| describe_load(topology, load, members)).collect(),
        shards,
        moves: topology.plan().actions.into_iter().map(|action| describe_action(action, members)).collect(),
        zones: losses.map(|loss| ZoneLoss { zone: loss.zone, loss_stops: loss.stopped }).collect(),
    }
}

fn describe_load(topology: &Topology, load: Load, members: &[MemberInfo]) -> MemberLoad {
    let is_learner = members.iter().any(|member| member.id == load.member && member.is_learner());
    let role = match is_learner {
        false => Role::Voter,
        true if topology.catalog.is_full_member(load.member) => Role::Standby,
        true => Role::Learner,
    };
    let state = match load.is_draining {
        false => DrainState::Active,
        true if topology.is_drained(load.member) => DrainState::Drained,
        true => DrainState::Draining,
    };
    let member = member_name(load.member, members);
    MemberLoad { member, zone: load.zone, role, state, replicas: load.replicas, leaders: load.leaders }
}

fn describe_action(action: Action, members: &[MemberInfo]) -> Move {
    let (what, keyspace, shard, from, to) = match action {
        Action::Move { keyspace, shard, from, to, .. } => (Moved::Replica, keyspace, shard, from, to),
        Action::Vote { promote, demote } => (Moved::Vote, DEFAULT.to_owned(), 0, demote, promote),
        Action::Leader { keyspace, shard, to, .. } => (Moved::Leader, keyspace, shard, None, Some(to)),
    };
    let name = |id| member_name(id, members);
    Move { what, keyspace, shard, from: from.map(name), to: to.map(name) }
}

fn parse_id(text: &str) -> Result<NodeId, ApiError> {
    let id = u64::from_str_radix(text, 16);
    id.map(NodeId)
        .map_err(|_| ApiError::invalid(format_args!("{text:?} is not a member's id in hexadecimal")))
}
