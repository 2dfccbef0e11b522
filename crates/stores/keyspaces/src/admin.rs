//! Creates, updates and deletes keyspaces.

pub(crate) mod deletion;

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::FaultModel;
use consensus_dispatch::ProtocolNumber;
use futures_util::future::BoxFuture;
use keyspace_catalog::memory_only::{is_memory_only, is_recorded_option};
use keyspace_catalog::{
    Catalog, CatalogError, DEFAULT, EVENTUAL, Group, Keyspace, Member, SYSTEM, Spec, Update, check_zone,
};
use node::{MemberInfo, Version};

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::etcd_model::ETCD;
use crate::locate::LocatedKeyspace;
use crate::mirror::CatalogChange;
use crate::model::RESTORING_OPTION;
use crate::observe::catalog_members;

/// About what the files of an empty replica take.
const NEW_SHARD_BYTES: u64 = 2 << 20;

/// About how many files a replica keeps open.
const FILES_PER_REPLICA: u64 = 4;

/// How much longer a creation is waited for, for each shard.
const WAIT_PER_SHARD: Duration = Duration::from_millis(100);

impl Keyspaces {
    /// A keyspace of one shard and no options, with its model's consensus protocol, or else the cluster's.
    pub fn default_spec(&self, name: &str, model: &str) -> Spec {
        let preferred = self.model(model).and_then(|model| model.default_protocol());
        let protocol = preferred.map_or(self.0.default.protocol(), |name| name.number()).0;
        Spec::new(name, model, protocol)
    }

    /// Creates a keyspace, and waits until it serves. The first one creates the catalog.
    ///
    /// # Errors
    /// [`KeyspaceError`]; only after `Unfinished` may the keyspace exist.
    pub fn create<'a>(&'a self, spec: &'a Spec) -> BoxFuture<'a, Result<LocatedKeyspace, KeyspaceError>> {
        Box::pin(async move {
            self.check_spec(spec)?;
            if spec.replicas.is_some()
                || spec.leader_zone.is_some()
                || spec.model == EVENTUAL
                || is_memory_only(&spec.options)
            {
                self.await_zones().await?;
            }
            let name = &spec.name;
            self.allow_for_lost_keyspace(spec).await?;
            let catalog = self
                .update_catalog(|catalog, members| {
                    let mut next = catalog.create(spec, members)?;
                    // A restored keyspace has the options of its backup.
                    let model = self.model(&spec.model).filter(|_| !self.is_restoring());
                    for (option, value) in model.map_or(&[][..], |it| it.default_options(spec)) {
                        next = next.with_default_option(name, option, value)?;
                    }
                    let room = budget::disk::admit(spec.shards as u64 * NEW_SHARD_BYTES);
                    room.map_err(|shortage| KeyspaceError::Unavailable(shortage.cause))?;
                    self.check_new_ports(catalog, &next, name)?;
                    self.check_placed(spec, &next).map(|()| next)
                })
                .await?;
            tracing::info!(keyspace = name, model = spec.model, "created a keyspace");
            let patience = 2 * self.timeout() + WAIT_PER_SHARD * spec.shards;
            let ready = async {
                // While the replicas of a deleted keyspace stop, this member still finds that one under the name.
                let first_group = |catalog: &Catalog| Some(catalog.keyspace(name)?.groups.first()?.id);
                let mut running = self.0.running.subscribe();
                running
                    .wait_for(|it| it.catalog.as_deref().and_then(first_group) >= first_group(&catalog))
                    .await
                    .ok();
                self.wait_until_ready(name).await
            };
            let ready = tokio::time::timeout(patience, ready).await;
            let located = ready.map_err(|_| {
                KeyspaceError::Unfinished(format!(
                    "keyspace {name:?} was created, and will serve once every voting member has started it"
                ))
            })?;
            self.publish_users().await;
            Ok(located)
        })
    }

    /// Changes a keyspace's placement and options. Each member applies them when it learns of that.
    ///
    /// # Errors
    /// They are invalid or cannot be met, or group 0 is not available.
    pub fn update<'a>(
        &'a self,
        name: &'a str,
        update: &'a Update,
    ) -> BoxFuture<'a, Result<(), KeyspaceError>> {
        Box::pin(async move {
            let invalid = |message: &str| Err(KeyspaceError::Invalid(message.to_owned()));
            if name == DEFAULT {
                return invalid(
                    "keyspace \"default\" is on every member, and its quota is each member's --quota-backend-bytes",
                );
            }
            if update.options.contains_key(RESTORING_OPTION) {
                return invalid("only a restore sets the option restoring");
            }
            if let Some(option) = update.options.keys().find(|option| is_recorded_option(option)) {
                return invalid(&format!("only the cluster itself sets the option {option}"));
            }
            let is_resized =
                |keyspace: &Keyspace, _: &Group| keyspace.name == name && update.replicas.is_some();
            loop {
                let (generation, seen) = self.observe(&is_resized).await?;
                let keyspace =
                    seen.catalog.keyspace(name).ok_or_else(|| KeyspaceError::NotFound(name.to_owned()))?;
                let spec = update.applied_to(keyspace);
                if let Some(model) = self.model(&spec.model) {
                    model.check_update(keyspace, &spec).map_err(KeyspaceError::Invalid)?;
                }
                self.check_spec(&spec)?;
                let next = seen.update(name, update)?;
                self.check_placed(&spec, &next)?;
                self.check_new_ports(&seen.catalog, &next, name)?;
                if self.replace_catalog(generation, &next).await? {
                    return Ok(());
                }
            }
        })
    }

    /// Replaces the catalog by what `change` makes of the current catalog and members, and returns the result. `change` runs again if
    /// another change came first. The first change creates the catalog, unless it is refused.
    ///
    /// # Errors
    /// The refusal of `change`, an initial member of a new group does not answer, or group 0 is not available.
    pub async fn update_catalog<E: Into<KeyspaceError>>(
        &self,
        change: impl Fn(&Catalog, &[Member]) -> Result<Catalog, E> + Sync,
    ) -> Result<Catalog, KeyspaceError> {
        self.apply_catalog_change(&|catalog, members| change(catalog, members).map_err(Into::into)).await
    }

    fn apply_catalog_change<'a>(
        &'a self,
        change: CatalogChange<'a>,
    ) -> BoxFuture<'a, Result<Catalog, KeyspaceError>> {
        Box::pin(async move {
            loop {
                self.barrier().await?;
                // The catalog first: it is replaced only if no removal has begun since, so these members are still there.
                let (generation, catalog) = self.stored_catalog()?;
                let members = self.current_members().await?;
                let catalog =
                    if generation == 0 { self.first_catalog(&members) } else { catalog.with_rows() };
                let next = change(&catalog, &catalog_members(&members))?;
                if next == catalog {
                    return Ok(next);
                }
                if generation == 0 {
                    self.ensure_catalog().await?;
                    self.await_zones().await?;
                    continue;
                }
                self.check_open_files(&catalog, &next)?;
                // A new group commits nothing until all of its initial members are connected.
                self.check_versions(&initial_members(&catalog, &next, members), Version::OLDEST_SERVED)
                    .await?;
                if self.replace_catalog(generation, &next).await? {
                    return Ok(next);
                }
            }
        })
    }

    /// Finds the keyspace `name`, and creates it from [`default_spec`](Keyspaces::default_spec) if it does not exist.
    ///
    /// # Errors
    /// As for [`create`](Keyspaces::create), or it exists with another model.
    pub fn ensure<'a>(
        &'a self,
        name: &'a str,
        model: &'a str,
    ) -> BoxFuture<'a, Result<LocatedKeyspace, KeyspaceError>> {
        Box::pin(async move {
            let open = match self.create(&self.default_spec(name, model)).await {
                Err(KeyspaceError::Catalog(CatalogError::Exists(_))) => self.locate_current(name).await?,
                created => created?,
            };
            match open.keyspace.model == model {
                true => Ok(open),
                false => Err(KeyspaceError::OtherModel {
                    name: name.to_owned(),
                    found: open.keyspace.model,
                    wanted: model.to_owned(),
                }),
            }
        })
    }

    /// Deletes a keyspace with all its data. Each member stops its groups and removes their files when it learns of that.
    ///
    /// # Errors
    /// It does not exist, is `default` or `system`, or group 0 is not available.
    pub fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), KeyspaceError>> {
        Box::pin(async move {
            if name == SYSTEM {
                return Err(KeyspaceError::Invalid(format!(
                    "keyspace {SYSTEM:?} holds the records of Althing's services, and cannot be deleted"
                )));
            }
            let deleted = loop {
                self.barrier().await?;
                let (generation, catalog) = self.stored_catalog()?;
                let next = catalog.delete(name)?;
                self.record_fence_floor(name).await?;
                if self.replace_catalog(generation, &next).await? {
                    break catalog;
                }
            };
            tracing::info!(keyspace = name, "deleted a keyspace");
            let closed = async {
                for (_, group) in deleted.groups().filter(|(keyspace, _)| keyspace.name == name) {
                    self.closed(group.id).await;
                }
            };
            tokio::time::timeout(self.timeout(), closed).await.ok(); // it is deleted all the same
            Ok(())
        })
    }

    /// Checks that this member can open the replicas that `next` adds to it. The other members are taken to have the same limit.
    fn check_open_files(&self, catalog: &Catalog, next: &Catalog) -> Result<(), KeyspaceError> {
        let is_added = |group: &Group| {
            catalog.group(group.id).is_none() && group.replica_on(self.0.default.id()).is_some()
        };
        match next.groups().filter(|(_, group)| is_added(group)).count() as u64 {
            0 => Ok(()),
            added => budget::descriptors::check_files(added * FILES_PER_REPLICA).map_err(|cause| {
                KeyspaceError::Invalid(format!("cannot start {added} more replicas: {cause}"))
            }),
        }
    }

    fn check_spec(&self, spec: &Spec) -> Result<(), KeyspaceError> {
        self.check_not_byzantine()?;
        let invalid = |message: String| Err(KeyspaceError::Invalid(message));
        let Some(model) = self.model(&spec.model) else {
            let known: Vec<_> = self.models().iter().map(|model| model.name()).collect();
            return invalid(format!("unknown model {:?}: use one of {}", spec.model, known.join(", ")));
        };
        if spec.name == SYSTEM && spec.model != ETCD {
            return invalid(format!("keyspace {SYSTEM:?} must have the model {ETCD}"));
        }
        let protocol = ProtocolNumber(spec.protocol);
        if protocol.name().is_none_or(|protocol| protocol.capabilities().fault != FaultModel::Crash) {
            return invalid(format!("{protocol} can only run a whole cluster, not one keyspace"));
        }
        if let Some((zone, Err(rule))) = spec.leader_zone.as_ref().map(|zone| (zone, check_zone(zone))) {
            return invalid(format!("invalid zone {zone:?}: {rule}"));
        }
        self.check_port_options(spec)?;
        model.check(spec).map_err(KeyspaceError::Invalid)
    }

    /// Has the model check `spec` with the number of replicas that it has in `next`.
    fn check_placed(&self, spec: &Spec, next: &Catalog) -> Result<(), KeyspaceError> {
        let Some((keyspace, model)) = next.keyspace(&spec.name).zip(self.model(&spec.model)) else {
            return Ok(());
        };
        model
            .check_placed(&Spec { replicas: keyspace.replicas, ..spec.clone() })
            .map_err(KeyspaceError::Invalid)
    }
}

/// The `members` that bootstrap the groups which `next` has and `catalog` lacks.
fn initial_members(catalog: &Catalog, next: &Catalog, mut members: Vec<MemberInfo>) -> Vec<MemberInfo> {
    let new_groups = next.groups().filter(|(_, group)| catalog.group(group.id).is_none());
    let ids: BTreeSet<_> = new_groups.flat_map(|(_, group)| &group.initial_members).map(|it| it.id).collect();
    members.retain(|member| ids.contains(&member.id));
    members
}
