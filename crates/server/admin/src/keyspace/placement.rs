//! Serves `/althing/v1/placement`. Any user may read; changes need role `root`.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use keyspaces::{Action, DEFAULT, GroupId, Keyspaces, Load, Mode, Outlook, Topology};
use node::MemberInfo;
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};
use types::NodeId;

use super::routes::refusal;
use crate::openapi;
use api_types::placement::{
    Automation, AutomationRequest, DrainState, Maintenance, MaintenanceRequest, MemberLoad, MemberName,
    Misfit, Move, Moved, PATH, PlacedShard, Placement, Role, ShardLoad, WaitingRepair, ZoneLoss,
};

/// A longer maintenance is a drain that was forgotten.
const MAINTENANCE_MAX: Duration = Duration::from_secs(30 * 86_400);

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
        let automation = Operation::new(
            "keyspaces",
            "setAutomation",
            "Turn automatic repair and balancing on, or pause it",
        )
        .body(Schema::of::<AutomationRequest>())
        .response(200, "The state afterwards.", Schema::of::<Automation>());
        let maintenance = Operation::new(
            "keyspaces",
            "setMaintenance",
            "Keep a member's replicas in place while it is down",
        )
        .path("id", Schema::STRING, "The member's id, in hexadecimal.")
        .body(Schema::of::<MaintenanceRequest>())
        .response(200, "The change is recorded.", Schema::of::<Maintenance>());
        let mut routes = vec![
            Route::put(
                &format!("{PATH}/automation"),
                Access::Root,
                Some(automation),
                handler(self, Self::set_automation),
            ),
            Route::put(
                &format!("{PATH}/maintenance/{{id}}"),
                Access::Root,
                Some(maintenance),
                handler(self, Self::set_maintenance),
            ),
            Route::get(PATH, Access::User, Some(openapi::show_placement()), handler(self, Self::get)),
            Route::put(&drain, Access::Root, Some(openapi::drain_member()), change.clone()),
            Route::delete(&drain, Access::Root, Some(openapi::undrain_member()), change),
            Route::fallback(
                PATH,
                Access::User,
                handler(&(), async |(), _, request| Err(ApiError::no_route(&request))),
            ),
        ];
        routes.extend(self.move_routes());
        routes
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

    async fn set_automation(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let AutomationRequest { paused } = json::read(request.into_body()).await?;
        let mode = if paused { Mode::Paused } else { Mode::On };
        self.keyspaces.set_mode(mode).await.map_err(refusal)?;
        caller.audit(format_args!("set automation to {}", mode.word()));
        let outlook = self.keyspaces.outlook(self.keyspaces.known_topology().map_err(refusal)?);
        Ok(json::ok(&describe_automation(&self.keyspaces, &outlook)))
    }

    async fn set_maintenance(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let id = path_parameter(&request, "id").to_owned();
        let MaintenanceRequest { seconds } = json::read(request.into_body()).await?;
        if seconds > MAINTENANCE_MAX.as_secs() {
            return Err(ApiError::invalid("a maintenance lasts at most 30 days; drain the member instead"));
        }
        let until = self
            .keyspaces
            .set_maintenance(parse_id(&id)?, Duration::from_secs(seconds))
            .await
            .map_err(refusal)?;
        caller.audit(format_args!("set the maintenance of the member {id} to {seconds} s"));
        Ok(json::ok(&Maintenance { id, until: until.map(|until| until.0 / 1000) }))
    }

    async fn read(&self, request: &Request<()>) -> Result<Placement, ApiError> {
        let topology = match is_local(request)? {
            true => self.keyspaces.known_topology(),
            false => self.keyspaces.topology().await,
        };
        let mut topology = topology.map_err(refusal)?;
        let drained = json::query(request, "drain");
        if let Some(id) = &drained {
            topology = topology.with_drained(parse_id(id)?).map_err(|error| refusal(error.into()))?;
        }
        let mut placement = describe(&self.keyspaces, topology, &self.host.members());
        // The planner starts with the catalog, which a drain would create.
        if drained.is_none() && !self.keyspaces.has_catalog() {
            placement.moves.clear();
        }
        Ok(placement)
    }
}

/// What the planner says about a cluster, with the names of its `members`.
pub fn describe(keyspaces: &Keyspaces, topology: Topology, members: &[MemberInfo]) -> Placement {
    let outlook = keyspaces.outlook(topology);
    let (topology, mut shards, mut loads) = (&outlook.topology, Vec::new(), Vec::new());
    let mut add_load = |keyspace: &str, shard, group| {
        if let Some(load) = outlook.signals.shards.get(&group) {
            loads.push(ShardLoad {
                keyspace: keyspace.to_owned(),
                shard,
                size_bytes: load.bytes,
                requests_per_second: load.requests,
            });
        }
    };
    add_load(DEFAULT, 0, GroupId(0));
    for keyspace in topology.catalog.keyspaces() {
        for (shard, group) in keyspace.groups.iter().enumerate() {
            add_load(&keyspace.name, shard, group.id);
            if let Some(replicas) = keyspace.replicas {
                let hosts = group.hosts().into_iter().map(|host| member_name(host, members)).collect();
                shards.push(PlacedShard {
                    keyspace: keyspace.name.clone(),
                    shard,
                    hosts,
                    replicas: Some(replicas as usize),
                });
            }
        }
    }
    let losses = topology.zone_losses().into_iter();
    let waiting =
        topology.waiting_repairs(&outlook.live, &outlook.signals).into_iter().map(|it| WaitingRepair {
            keyspace: it.keyspace,
            shard: it.shard,
            reason: it.reason.to_string(),
            lack: it.lack.to_string(),
        });
    let misfits = topology.misfits(&outlook.live, &outlook.signals).into_iter().map(|it| Misfit {
        members: it.members.into_iter().map(|member| member_name(member, members)).collect(),
        zone: it.zone,
        keyspace: it.keyspace,
        lack: it.lack.to_string(),
    });
    Placement {
        waiting: waiting.collect(),
        misfits: misfits.collect(),
        members: topology.loads().into_iter().map(|load| describe_load(&outlook, load, members)).collect(),
        shards,
        loads,
        automation: Some(describe_automation(keyspaces, &outlook)),
        moves: outlook.plan().actions.into_iter().map(|action| describe_action(action, members)).collect(),
        zones: losses.map(|loss| ZoneLoss { zone: loss.zone, loss_stops: loss.stopped }).collect(),
    }
}

fn describe_automation(keyspaces: &Keyspaces, Outlook { topology, live, .. }: &Outlook) -> Automation {
    Automation {
        state: topology.catalog.mode().word().to_owned(),
        replace_dead_after_seconds: keyspaces.replace_dead_after().unwrap_or_default().as_secs(),
        held_off_by: topology.catalog.outage(live).map(|outage| outage.to_string()),
    }
}

fn describe_load(
    Outlook { topology, signals, .. }: &Outlook,
    load: Load,
    members: &[MemberInfo],
) -> MemberLoad {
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
    let (catalog, id) = (&topology.catalog, load.member);
    let held =
        catalog.groups().filter(|(keyspace, group)| keyspace.is_placed() && group.replica_on(id).is_some());
    let led = catalog.groups().filter(|(_, group)| group.preferred_leader == Some(id));
    MemberLoad {
        member: member_name(id, members),
        zone: load.zone,
        role,
        state,
        replicas: load.replicas,
        leaders: load.leaders,
        size_bytes: held.map(|(_, group)| signals.load(group.id).bytes).sum(),
        requests_per_second: led.map(|(_, group)| signals.load(group.id).requests).sum(),
        is_dead: catalog.is_dead(id),
        maintenance_until: catalog.maintenance_until(id).map(|until| until.0 / 1000),
    }
}

pub(super) fn describe_action(action: Action, members: &[MemberInfo]) -> Move {
    let (what, keyspace, shard, from, to, reason) = match action {
        Action::Move { keyspace, shard, from, to, reason, .. } => {
            (Moved::Replica, keyspace, shard, from, to, reason)
        }
        Action::Vote { promote, demote, reason } => {
            (Moved::Vote, DEFAULT.to_owned(), 0, demote, promote, reason)
        }
        Action::Leader { keyspace, shard, to, reason, .. } => {
            (Moved::Leader, keyspace, shard, None, Some(to), reason)
        }
    };
    let name = |id| member_name(id, members);
    Move { what, keyspace, shard, from: from.map(name), to: to.map(name), reason: reason.to_string() }
}

pub(super) fn parse_id(text: &str) -> Result<NodeId, ApiError> {
    let id = u64::from_str_radix(text, 16);
    id.map(NodeId)
        .map_err(|_| ApiError::invalid(format_args!("{text:?} is not a member's id in hexadecimal")))
}

/// Whether a request is content with this member's copy.
pub(super) fn is_local<B>(request: &Request<B>) -> Result<bool, ApiError> {
    match json::query(request, "local").as_deref() {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(ApiError::invalid("the parameter local must be true or false")),
    }
}
