//! Serves `/althing/v1/keyspaces`. Any user may read; changes need role `root`.

use std::collections::BTreeSet;
use std::sync::Arc;

use consensus_dispatch::ProtocolNumber;
use etcd_machine::Need;
use http::{Method, Request, StatusCode};
use keyspaces::ports::{SENTINEL_SUFFIX, is_port_option};
use keyspaces::{
    Catalog, CatalogError, DEFAULT, ETCD, GroupId, Keyspace, KeyspaceError, Keyspaces, SYSTEM, Spec, Update,
};
use node::MemberInfo;
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::http::Body;
use serving::routes::{
    Access, Methods, Operation, Outcome, Schema, handler, path_parameter, without_extra_slashes,
};
use types::NodeId;

use super::{grants, ports, users};
use crate::openapi;
use api_types::fork::{RESTORED_PATH, Restored, SOURCE_PARAMETER};
use api_types::keyspace::{
    AddressInfo, CreateRequest, GroupInfo, KeyspaceInfo, KeyspaceList, PATH, UpdateRequest,
};
use api_types::placement::MemberName;

/// The API for keyspaces.
pub struct KeyspaceRoutes {
    /// The member.
    pub host: Host,
    /// What is administered.
    pub keyspaces: Keyspaces,
    /// Names that `--listen` gives another meaning, each with the one model that a keyspace of that name may have.
    pub reserved: Vec<(&'static str, Option<&'static str>)>,
}

impl KeyspaceRoutes {
    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let one = format!("{PATH}/{{name}}");
        let (list, create) = (handler(self, Self::get_all), handler(self, Self::create));
        let restored = handler(self, Self::finish_restore);
        let update =
            Operation::new("keyspaces", "updateKeyspace", "Change a keyspace's placement and options")
                .path("name", Schema::STRING, "The keyspace.")
                .body(Schema::of::<UpdateRequest>())
                .response(
                    200,
                    "The change is recorded. Replicas move afterwards.",
                    Schema::of::<KeyspaceInfo>(),
                );
        vec![
            Route::new(
                Methods::One(Method::PATCH),
                &one,
                Access::Root,
                Some(update),
                handler(self, Self::update),
            ),
            Route::get(PATH, Access::User, Some(openapi::list_keyspaces()), list),
            Route::post(PATH, Access::Root, Some(openapi::create_keyspace()), create),
            Route::get(&one, Access::User, Some(openapi::show_keyspace()), handler(self, Self::get)),
            Route::delete(&one, Access::Root, Some(openapi::delete_keyspace()), handler(self, Self::delete)),
            Route::post(
                &format!("{PATH}/system/restored"),
                Access::Root,
                Some(openapi::finish_restore()),
                restored,
            ),
            Route::post(
                RESTORED_PATH,
                Access::Root,
                Some(openapi::record_restore()),
                handler(self, Self::record_restore),
            ),
            Route::fallback(PATH, Access::User, handler(self, Self::no_route))
                .rewriting(without_extra_slashes),
        ]
    }

    async fn get_all(self: Arc<Self>, _: Identity, _: Request<Body>) -> Outcome {
        Ok(json::ok(&KeyspaceList { keyspaces: self.list().await? }))
    }

    async fn get(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        Ok(json::ok(&self.show(path_parameter(&request, "name")).await?))
    }

    async fn create(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let spec = self.spec(json::read(request.into_body()).await?)?;
        let created = self.keyspaces.create(&spec).await.map_err(refusal)?;
        caller.audit(format_args!("created the keyspace {}", spec.name));
        let catalog = match created.keyspace.ports().next() {
            Some(_) => {
                self.keyspaces.await_ports(&spec.name).await;
                Arc::new(self.keyspaces.stored_catalog().map_err(refusal)?.1)
            }
            None => self.keyspaces.catalog(),
        };
        Ok(json::response(StatusCode::CREATED, &self.describe(&catalog, &created.keyspace)))
    }

    async fn update(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = path_parameter(&request, "name").to_owned();
        let UpdateRequest { replicas, leader_zone, options } = json::read(request.into_body()).await?;
        let settings = self.show(&name).await?.settings;
        if let Some((unknown, _)) =
            options.iter().find(|(name, value)| value.is_none() && !settings.contains_key(*name))
        {
            return Err(ApiError::invalid(format_args!("keyspace {name:?} has no option {unknown:?}")));
        }
        let leader_zone = leader_zone.map(|zone| Some(zone).filter(|zone| !zone.is_empty()));
        let update = Update { replicas, leader_zone, options };
        self.keyspaces.update(&name, &update).await.map_err(refusal)?;
        let update = Update { options: keyspaces::hide_secrets(&update.options), ..update };
        caller.audit(format_args!("updated the keyspace {name}: {update:?}"));
        if update.options.keys().any(|option| is_port_option(option)) {
            self.keyspaces.await_ports(&name).await;
        }
        Ok(json::ok(&self.show(&name).await?))
    }

    async fn finish_restore(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let resume = json::query(&request, "resume").map_or(Ok(false), |text| text.parse());
        let resume = resume.map_err(|_| ApiError::invalid("resume must be true or false"))?;
        let restored = Restored { has_system: true, is_resumed: resume, ..Restored::default() };
        self.keyspaces.finish_restore(&restored).await.map_err(refusal)?;
        Ok(json::ok(&self.show(SYSTEM).await?))
    }

    async fn record_restore(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let source = json::query(&request, SOURCE_PARAMETER);
        let mut restored: Restored = json::read(request.into_body()).await?;
        if self.keyspaces.is_read_only() {
            return Err(ApiError::conflict("this cluster takes no writes, so nothing was restored into it"));
        }
        if restored.is_drill && !self.host.trusts_peers() {
            return Err(ApiError::conflict("a drill cannot be recorded under PBFT"));
        }
        // A cluster's id comes from its first members' addresses and its token. One that has production's id has taken its place.
        let is_in_place = source == Some(format!("{:x}", self.host.cluster_id()));
        let is_from_drill = restored.history.as_ref().is_some_and(|history| history.is_drill);
        // The restore of one keyspace does not change which cluster this is.
        if self.keyspaces.is_restoring() {
            restored.is_drill |= !is_in_place || is_from_drill;
        }
        self.keyspaces.finish_restore(&restored).await.map_err(refusal)?;
        Ok(json::ok(&self.keyspaces.history().map_err(refusal)?))
    }

    async fn delete(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = path_parameter(&request, "name");
        let is_forced = json::query(&request, "force").is_some_and(|force| force == "true");
        if !is_forced && self.keyspaces.drain_branches(name).await > 0 {
            return Err(ApiError::conflict(format_args!(
                "a transaction is prepared in keyspace {name:?}: `althing tx list` shows it; let it finish, or use --force"
            )));
        }
        let keeps_users = json::query(&request, "keep_users").is_some_and(|keep| keep == "true");
        let catalog = self.keyspaces.current_catalog().await.map_err(refusal)?;
        let found = catalog.keyspace(name);
        let is_redis = found.is_some_and(|keyspace| keyspace.model == redis_store::MODEL);
        // The deletion of these two is refused below, and must change nothing.
        let removes_access = !keeps_users && name != DEFAULT && name != SYSTEM;
        let mut removed = RemovedAccess::default();
        // Access goes first, so that no interruption leaves it to a later keyspace.
        if removes_access {
            self.remove_access(&caller, name, is_redis, &mut removed).await?;
        }
        // The keyspace is gone, and had left grants behind, as it does in the last release. This request has finished its deletion.
        if found.is_none() && !removed.roles.is_empty() {
            return Ok(json::ok(&removed.answer(name)));
        }
        self.keyspaces.announce_deletion(name, caller.name()).await;
        self.keyspaces.delete(name).await.map_err(refusal)?;
        caller.audit(format_args!("deleted the keyspace {name}"));
        self.keyspaces.await_ports(name).await;
        // Grants and `ACL SETUSER` worked until now. If the name is in use again, its users and grants are the new keyspace's.
        if removes_access && self.keyspaces.model_of(name).is_none() {
            self.remove_access(&caller, name, is_redis, &mut removed).await?;
        }
        Ok(json::ok(&removed.answer(name)))
    }

    async fn remove_access(
        &self,
        caller: &Identity,
        keyspace: &str,
        is_redis: bool,
        removed: &mut RemovedAccess,
    ) -> Result<(), ApiError> {
        if is_redis {
            for user in users::delete_own(&self.host, &self.keyspaces, keyspace).await? {
                caller.audit(format_args!("deleted the user {user:?} of the keyspace {keyspace}"));
                removed.users.push(user);
            }
        }
        removed.roles.extend(grants::revoke_all(&self.host, &self.keyspaces, caller, keyspace).await?);
        Ok(())
    }

    /// What follows the collection's path counts as a name, even with slashes in it.
    async fn no_route(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = request.uri().path()[PATH.len()..].trim_start_matches('/');
        if request.method() != Method::GET {
            caller.require(&[Need::Root])?;
        }
        match *request.method() {
            Method::GET | Method::DELETE if !name.is_empty() => {
                Err(refusal(KeyspaceError::NotFound(name.to_owned())))
            }
            _ => Err(ApiError::method_not_allowed(&request)),
        }
    }

    fn spec(&self, request: CreateRequest) -> Result<Spec, ApiError> {
        let CreateRequest { name, model, consensus, shards, replicas, leader_zone, options } = request;
        let reserved = self.reserved.iter().find(|(reserved, _)| *reserved == name).map(|(_, model)| *model);
        let model = model.as_deref().or(reserved.flatten()).unwrap_or(ETCD);
        match reserved {
            Some(None) => {
                return Err(ApiError::invalid(format_args!("the name {name:?} is reserved for --listen")));
            }
            Some(Some(only)) if only != model => {
                return Err(ApiError::invalid(format_args!("keyspace {name:?} must have the model {only}")));
            }
            _ => {}
        }
        let mut spec = Spec {
            shards: shards.unwrap_or(1),
            replicas,
            leader_zone,
            options,
            ..self.keyspaces.default_spec(&name, model)
        };
        // An unknown model is refused when the keyspace is created.
        if let Some(model) = self.keyspaces.model(model) {
            model.complete(&mut spec, consensus.as_deref()).map_err(ApiError::invalid)?;
        }
        Ok(spec)
    }

    async fn list(&self) -> Result<Vec<KeyspaceInfo>, ApiError> {
        let catalog = self.keyspaces.current_catalog().await.map_err(refusal)?;
        let others = catalog.keyspaces().iter().map(|keyspace| self.describe(&catalog, keyspace));
        Ok([self.describe_default()].into_iter().chain(others).collect())
    }

    async fn show(&self, name: &str) -> Result<KeyspaceInfo, ApiError> {
        let found = self.list().await?.into_iter().find(|keyspace| keyspace.name == name);
        found.ok_or_else(|| refusal(KeyspaceError::NotFound(name.to_owned())))
    }

    fn describe(&self, catalog: &Catalog, keyspace: &Keyspace) -> KeyspaceInfo {
        let model = self.keyspaces.model(&keyspace.model);
        let settings = model.map(|model| model.settings()).unwrap_or_default();
        let settings = settings.iter().map(|it| (it.name.to_owned(), it.values.to_string()));
        let port_settings = keyspaces::ports::settings(&keyspace.name, &keyspace.model);
        let mut options = match model {
            Some(model) => model.shown_options(keyspace),
            None => keyspaces::hide_secrets(&keyspace.options),
        };
        options.extend(keyspace.options.clone().into_iter().filter(|(name, _)| is_port_option(name)));
        let members = self.host.members();
        KeyspaceInfo {
            name: keyspace.name.clone(),
            model: keyspace.model.clone(),
            consensus: match keyspace.ring {
                Some(_) => "none".to_owned(),
                None => ProtocolNumber(keyspace.protocol).to_string(),
            },
            state: if keyspace.is_ready() { "ready" } else { "creating" }.to_owned(),
            replicas: keyspace.replicas,
            leader_zone: keyspace.leader_zone.clone(),
            options,
            settings: settings
                .chain(port_settings.map(|(name, values)| (name.to_owned(), values.to_owned())))
                .collect(),
            groups: (0..keyspace.groups.len()).map(|shard| self.describe_shard(keyspace, shard)).collect(),
            addresses: ports::addresses(catalog, &keyspace.name, &members),
            sentinel_addresses: ports::addresses(
                catalog,
                &format!("{}{SENTINEL_SUFFIX}", keyspace.name),
                &members,
            ),
            unopened_ports: ports::unopened(catalog, keyspace, &members),
        }
    }

    fn describe_default(&self) -> KeyspaceInfo {
        let mut addresses = Vec::new();
        for member in self.host.members() {
            for (scheme, address) in member.client_urls.iter().filter_map(|url| url.split_once("://")) {
                let (member, address) = (self.member(member.id), address.to_owned());
                addresses.push(AddressInfo { member, address, tls: scheme.ends_with('s') });
            }
        }
        KeyspaceInfo {
            name: DEFAULT.to_owned(),
            model: ETCD.to_owned(),
            consensus: self.keyspaces.default_store().protocol().to_string(),
            state: "ready".to_owned(),
            replicas: None,
            leader_zone: None,
            options: Default::default(),
            settings: Default::default(),
            groups: vec![self.describe_group(GroupId(0))],
            addresses,
            sentinel_addresses: Vec::new(),
            unopened_ports: Vec::new(),
        }
    }

    fn describe_shard(&self, keyspace: &Keyspace, shard: usize) -> GroupInfo {
        let group = &keyspace.groups[shard];
        let location = self.keyspaces.locate_group(&keyspace.name, group.id);
        if keyspace.replicas.is_none() || location.as_ref().is_some_and(|location| location.local.is_some()) {
            return self.describe_group(group.id);
        }
        let arriving = group.moving.and_then(|moving| moving.to);
        GroupInfo {
            id: group.id.0,
            leader: location.and_then(|location| location.leader).map(|leader| self.member(leader)),
            voters: group.replicas.iter().map(|replica| self.member(replica.member)).collect(),
            learners: arriving.iter().map(|replica| self.member(replica.member)).collect(),
        }
    }

    fn describe_group(&self, id: GroupId) -> GroupInfo {
        let running = self.keyspaces.group(id);
        let members = running.as_ref().map(|group| group.node.members()).unwrap_or_default();
        let (voters, learners): (Vec<_>, Vec<_>) = members.into_iter().partition(keyspaces::is_voter);
        let names = |members: Vec<MemberInfo>| members.iter().map(|member| self.member(member.id)).collect();
        let leader = running.and_then(|group| group.node.leader()).map(|leader| self.member(leader));
        GroupInfo { id: id.0, leader, voters: names(voters), learners: names(learners) }
    }

    fn member(&self, id: NodeId) -> MemberName {
        super::placement::member_name(id, &self.host.members())
    }
}

/// What has gone with a keyspace.
#[derive(Default)]
struct RemovedAccess {
    users: Vec<String>,
    /// The roles that have lost their rights in it.
    roles: BTreeSet<String>,
}

impl RemovedAccess {
    fn answer(&self, keyspace: &str) -> serde_json::Value {
        serde_json::json!({ "deleted": keyspace, "deleted_users": self.users, "revoked_from_roles": self.roles })
    }
}

pub(crate) fn refusal(error: KeyspaceError) -> ApiError {
    let precondition = |code| ApiError::new(StatusCode::PRECONDITION_FAILED, code, &error);
    match &error {
        KeyspaceError::NotFound(_) | KeyspaceError::Catalog(CatalogError::NotFound(_)) => {
            ApiError::not_found(&error)
        }
        KeyspaceError::Catalog(CatalogError::Exists(_)) => {
            ApiError::new(StatusCode::CONFLICT, "exists", &error)
        }
        KeyspaceError::Catalog(CatalogError::TooManyGroups { .. }) => precondition("too_many_groups"),
        KeyspaceError::Catalog(_) | KeyspaceError::Invalid(_) => ApiError::invalid(&error),
        KeyspaceError::OtherModel { .. } | KeyspaceError::Voters(_) => ApiError::conflict(&error),
        KeyspaceError::Byzantine => precondition("pbft"),
        KeyspaceError::NotUpgraded(_) => precondition("not_upgraded"),
        KeyspaceError::Unreachable(_) => precondition("member_unreachable"),
        KeyspaceError::Unavailable(_) => ApiError::unavailable(&error),
        KeyspaceError::Unfinished(_) => ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", &error),
    }
}
