//! Exports the keyspaces of a running cluster, each shard from its state in a cut, or else from the best replica that answers.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::backup::Encoder;
use api_types::backup::manifest::Manifest;
use bytes::Bytes;
use futures_util::StreamExt;
use http_body_util::BodyExt;
use keyspaces::export::{Export, Exporter, Request, Shards, Stopped};
use keyspaces::history::History;
use keyspaces::{Catalog, DEFAULT, ETCD, GroupId, Keyspace, Keyspaces, Model, Ring};
use member::Context;
use rpc::{Codec, Method, StreamMethod};
use service_kit::{Backup, BackupMethod, Host};
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use serving::routes::Pending;
use types::NodeId;

use crate::captures::{CapturedPart, Captures};
use crate::cut::Holds;
use crate::file::with_checksum;
use crate::moment::{Basis, Offers};
use crate::replicas::Replicas;
use crate::transfer;

const EXPORT: StreamMethod<Part> = StreamMethod::new("backup.export", Codec::WIRE);
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

const NOT_CAUGHT_UP: &str =
    "has had no quorum since its start: stop it, and use `althing snapshot save --data-dir`";

/// The cluster, as one member reaches it.
pub struct Cluster {
    pub(crate) replicas: Replicas,
    pub(crate) captures: Captures,
    pub(crate) holds: Holds,
    pub(crate) offers: Offers,
    /// By the name of the model.
    exporters: BTreeMap<&'static str, Arc<dyn Exporter>>,
}

/// Asks a member for the part of one group, or for all of a ring.
struct Part {
    model: String,
    group: GroupId,
    request: Request,
}

types::wire_fields! { Part { model, group, request } }

struct LiveShards<'a> {
    cluster: &'a Cluster,
    /// As it was when the export began; `None` for `default`.
    keyspace: Option<Keyspace>,
    is_anonymous: bool,
    basis: Basis,
}

/// For a model without an exporter of its own. It needs a quorum.
struct Streamed {
    model: &'static str,
    backup: Arc<dyn Backup>,
}

impl Cluster {
    /// Answers the other members from now on.
    pub(crate) fn start(context: &Context) -> Arc<Cluster> {
        let methods = context.backup_methods();
        let exporter = |model: &Arc<dyn Model>| {
            let streamed = || match methods.get(model.name())? {
                BackupMethod::Streams(backup) => {
                    Some(Arc::new(Streamed { model: model.name(), backup: backup.clone() })
                        as Arc<dyn Exporter>)
                }
                BackupMethod::ByClient => None,
            };
            Some((model.name(), model.exporter().or_else(streamed)?))
        };
        let replicas = Replicas::start(context.host.clone(), context.keyspaces.clone());
        let cluster = Arc::new(Cluster {
            replicas,
            captures: Captures::default(),
            holds: Holds::default(),
            offers: Offers::default(),
            exporters: context.keyspaces.models().iter().filter_map(exporter).collect(),
        });
        cluster.serve_probes();
        cluster.serve_captures();
        context.host.spawn(serving::supervise(
            "expires the cuts of backups",
            cluster.clone(),
            Cluster::expire_moments,
        ));
        let served = cluster.clone();
        context.host.keep_serving(context.host.rpc().serve_streams(&EXPORT, move |part| {
            let cluster = served.clone();
            Some(move |stream| {
                cluster.replicas.host.clone().spawn(async move {
                    if let Err(error) = transfer::send(cluster.local_part(&part).await, stream).await {
                        tracing::debug!("an export to another member has ended early: {error}");
                    }
                });
            })
        }));
        cluster
    }

    /// The keyspaces that a backup should hold.
    pub(crate) async fn manifest(&self) -> io::Result<Manifest> {
        let mut gaps = Vec::new();
        if !self.replicas.local(GroupId(0)).await.is_some_and(|position| position.is_current) {
            gaps.push("the list of keyspaces is from a member without a quorum".to_owned());
        }
        Ok(self.list(&self.catalog()?, gaps))
    }

    pub(crate) fn list(&self, catalog: &Catalog, mut gaps: Vec<String>) -> Manifest {
        let keyspaces = &self.replicas.keyspaces;
        if keyspaces.is_restoring() {
            gaps.push("a restore into the cluster has not finished".to_owned());
        }
        Manifest {
            disks: self.disks(),
            ..migrate::manifest_of(catalog, keyspaces.default_store().protocol().to_string(), gaps)
        }
    }

    /// What this member offers to services.
    pub fn host(&self) -> &Host {
        &self.replicas.host
    }

    /// This member's replicas.
    pub fn keyspaces(&self) -> &Keyspaces {
        &self.replicas.keyspaces
    }

    /// How a keyspace takes part in cuts, if it does. `None` stands for `default`. A memory-only keyspace keeps no log for others.
    pub fn history_of(&self, keyspace: Option<&Keyspace>) -> Option<Arc<dyn History>> {
        if keyspace.is_some_and(Keyspace::is_memory_only) {
            return None;
        }
        self.keyspaces().model(keyspace.map_or(ETCD, |keyspace| &keyspace.model))?.history()
    }

    /// The same for the keyspace of a group.
    pub fn history_of_group(&self, group: GroupId) -> Option<Arc<dyn History>> {
        match group {
            GroupId(0) => self.history_of(None),
            _ => self.history_of(Some(self.keyspaces().catalog().group(group)?.0)),
        }
    }

    /// Answers `method` from now on.
    pub fn serve<Q: 'static, R: 'static, F: Future<Output = Option<R>> + Send + 'static>(
        self: &Arc<Self>,
        method: &Method<Q, R>,
        handler: impl Fn(Arc<Cluster>, Q) -> F + Send + Sync + 'static,
    ) {
        let cluster = self.clone();
        self.host()
            .keep_serving(self.host().rpc().serve(method, move |request| handler(cluster.clone(), request)));
    }

    /// Calls a member, which may be this one. `None` if it does not answer.
    pub async fn call<Q, R>(
        &self,
        member: NodeId,
        method: &Method<Q, R>,
        request: &Q,
        timeout: Duration,
    ) -> Option<R> {
        match member == self.replicas.me() {
            true => tokio::time::timeout(timeout, self.host().rpc().call_self(method, request)).await.ok()?,
            false if self.replicas.is_reachable(member) => {
                self.host().rpc().call(member, method, request, timeout).await.ok()
            }
            false => None,
        }
    }

    /// As [`Manifest::disks`].
    pub fn disks(&self) -> Vec<String> {
        let membership = self.replicas.keyspaces.default_store().replication().membership;
        membership
            .members
            .keys()
            .filter_map(|id| membership.disk(*id))
            .map(|disk| format!("{disk:x}"))
            .collect()
    }

    /// A keyspace's file, with all its shards from one moment.
    ///
    /// # Errors
    /// There is no such keyspace, or no replica answers. It is `Unsupported` if that takes a call that the cluster's version lacks.
    pub async fn export(self: &Arc<Self>, name: &str, is_anonymous: bool) -> io::Result<Export> {
        let has_shards = self.catalog()?.keyspace(name).is_some_and(|keyspace| keyspace.groups.len() > 1);
        self.export_from(if has_shards { self.basis().await } else { Basis::Latest }, name, is_anonymous)
            .await
    }

    pub(crate) async fn export_from(
        &self,
        basis: Basis,
        name: &str,
        is_anonymous: bool,
    ) -> io::Result<Export> {
        let keyspace = match &basis {
            Basis::Moment(moment) => moment.cut.catalog.keyspace(name).cloned(),
            Basis::Latest | Basis::Lost => self.catalog()?.keyspace(name).cloned(),
        };
        if keyspace.is_none() && name != DEFAULT {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no keyspace {name:?}")));
        }
        let shards = LiveShards { cluster: self, keyspace, is_anonymous, basis: basis.clone() };
        let export = self.exporter(shards.model())?.assemble(&shards).await?;
        // The moment must last as long as the file is read.
        Ok(Export { data: export.data.inspect(move |_| _ = &basis).boxed(), ..export })
    }

    /// Until a restarted member has caught up, its users may be older than they were, so it must give out nothing.
    pub(crate) fn catalog(&self) -> io::Result<Catalog> {
        let keyspaces = &self.replicas.keyspaces;
        if keyspaces.default_store().waiting().is_some() {
            return Err(io::Error::other(format!("this member {NOT_CAUGHT_UP}")));
        }
        Ok(keyspaces.stored_catalog().map_err(io::Error::other)?.1)
    }

    fn exporter(&self, model: &str) -> io::Result<&Arc<dyn Exporter>> {
        let unknown =
            || io::Error::new(io::ErrorKind::Unsupported, format!("the model {model} has no export"));
        self.exporters.get(model).ok_or_else(unknown)
    }

    async fn local_part(&self, Part { model, group, request }: &Part) -> io::Result<Export> {
        self.exporter(model)?.running(&self.replicas.keyspaces, *group, request).await
    }

    async fn part_on(&self, member: NodeId, part: &Part) -> io::Result<Export> {
        if member == self.replicas.me() {
            return self.local_part(part).await;
        }
        self.check_version()?;
        let stream = self.replicas.host.rpc().open(member, &EXPORT, part, OPEN_TIMEOUT).await;
        transfer::receive(stream.map_err(io::Error::other)?).await
    }

    /// Any member of a ring merges the keys of all.
    async fn ring(&self, ring: &Ring, part: &Part) -> io::Result<Export> {
        let (mut hosts, mut outcome) = (ring.hosts.clone(), Err(no_replica()));
        hosts.retain(|host| self.replicas.is_reachable(*host));
        hosts.sort_by_key(|host| *host == self.replicas.me());
        while outcome.is_err()
            && let Some(host) = hosts.pop()
        {
            outcome = self.part_on(host, part).await;
        }
        outcome
    }

    async fn shard(&self, subject: &str, hosts: Vec<NodeId>, part: &Part) -> io::Result<Export> {
        let Some((position, member)) = self.replicas.best(part.group, hosts).await else {
            return self.check_version().and(Err(no_replica()));
        };
        let name = self.replicas.name_of(member);
        if !position.has_caught_up {
            return Err(io::Error::other(format!("its replica on member {name} {NOT_CAUGHT_UP}")));
        }
        let mut export = self.part_on(member, part).await?;
        if !position.is_current {
            export.gaps.push(format!(
                "{subject} has no quorum, and may lack writes that member {name} has not applied"
            ));
        }
        Ok(export)
    }

    fn check_version(&self) -> io::Result<()> {
        let refusal = "other members' replicas can be exported after `althing upgrade finalize`";
        if self.replicas.host.rpc().is_enabled() {
            Ok(())
        } else {
            Err(io::Error::new(io::ErrorKind::Unsupported, refusal))
        }
    }
}

impl Collector for Cluster {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        if self.replicas.keyspaces.is_restoring() {
            report.add(Condition::critical(
                "restore_unfinished",
                "a restore has not finished, so keyspaces may hold only a part of their data",
                "if it has stopped, run the same `althing snapshot restore` again",
            ));
        }
    }
}

impl LiveShards<'_> {
    fn model(&self) -> &str {
        self.keyspace.as_ref().map_or(ETCD, |keyspace| &keyspace.model)
    }
}

impl Shards for LiveShards<'_> {
    fn keyspace(&self) -> Option<Keyspace> {
        if matches!(self.basis, Basis::Moment(_)) {
            return self.keyspace.clone();
        }
        let Some(first) = self.keyspace.as_ref()?.groups.first() else { return self.keyspace.clone() };
        Some(self.cluster.catalog().ok()?.group(first.id)?.0.clone())
    }

    fn export<'a>(
        &'a self,
        keyspace: Option<&'a Keyspace>,
        shard: usize,
        scope: Bytes,
    ) -> Pending<'a, io::Result<Export>> {
        let (cluster, keyspace) = (self.cluster, keyspace.or(self.keyspace.as_ref()));
        let name = keyspace.map_or(DEFAULT, |keyspace| &keyspace.name).to_owned();
        let request = Request { keyspace: name, scope, is_anonymous: self.is_anonymous };
        let part = Part { model: self.model().to_owned(), group: GroupId(0), request };
        let (group, hosts) = match keyspace {
            Some(Keyspace { ring: Some(ring), .. }) => {
                return Box::pin(async move { cluster.ring(ring, &Part { group: ring.id, ..part }).await });
            }
            Some(Keyspace { groups, .. }) => {
                (groups[shard].id, groups[shard].all_replicas().map(|replica| replica.member).collect())
            }
            None => (GroupId(0), cluster.replicas.host.members().iter().map(|member| member.id).collect()),
        };
        Box::pin(async move {
            if let Basis::Moment(moment) = &self.basis
                && let Some(leader) = moment.leader_of(group)
            {
                let (request, committed) = (part.request.clone(), moment.committed.clone());
                if let Ok(export) = cluster
                    .captured(leader, &CapturedPart { cut: moment.id, group, request, committed })
                    .await
                {
                    return Ok(export);
                }
            }
            let subject = migrate::subject(keyspace, shard);
            let mut export = cluster.shard(&subject, hosts, &Part { group, ..part }).await?;
            if !matches!(self.basis, Basis::Latest)
                && export.gaps.is_empty()
                && cluster.history_of(keyspace).is_some()
            {
                export.gaps.push(format!("{subject} is from a later moment than the rest of the backup"));
            }
            Ok(export)
        })
    }
}

impl Exporter for Streamed {
    fn running<'a>(
        &'a self,
        _: &'a Keyspaces,
        _: GroupId,
        request: &'a Request,
    ) -> Pending<'a, io::Result<Export>> {
        Box::pin(async move {
            let body = self
                .backup
                .export(&request.keyspace)
                .await
                .map_err(|error| io::Error::other(error.message))?;
            Ok(with_checksum(&Encoder::start(self.model)?.1, Export::of(body.into_data_stream().boxed())))
        })
    }

    fn stopped(&self, _: &Stopped<'_>) -> io::Result<Export> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

fn no_replica() -> io::Error {
    io::Error::other("no member with a replica answers")
}
