//! Exports the keyspaces of a running cluster, each shard from the best replica that answers.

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
use keyspaces::{Catalog, DEFAULT, ETCD, GroupId, Keyspace, Keyspaces, Model, Ring};
use member::Context;
use rpc::{Codec, StreamMethod};
use service_kit::{Backup, BackupMethod};
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use serving::routes::Pending;
use types::NodeId;

use crate::file::{self, with_checksum};
use crate::replicas::Replicas;
use crate::transfer;

const EXPORT: StreamMethod<Part> = StreamMethod::new("backup.export", Codec::WIRE);
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

const NOT_CAUGHT_UP: &str =
    "has had no quorum since its start: stop it, and use `althing snapshot save --data-dir`";

/// The cluster, as one member reaches it.
pub(crate) struct Cluster {
    pub(crate) replicas: Replicas,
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
            exporters: context.keyspaces.models().iter().filter_map(exporter).collect(),
        });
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
        let (keyspaces, mut gaps) = (&self.replicas.keyspaces, Vec::new());
        if !self.replicas.local(GroupId(0)).await.is_some_and(|position| position.is_current) {
            gaps.push("the list of keyspaces is from a member without a quorum".to_owned());
        }
        if keyspaces.is_restoring() {
            gaps.push("a restore into the cluster has not finished".to_owned());
        }
        let listed = file::manifest(&self.catalog()?, keyspaces.default_store().protocol().to_string(), gaps);
        Ok(Manifest { disks: self.disks(), ..listed })
    }

    /// As [`Manifest::disks`].
    pub(crate) fn disks(&self) -> Vec<String> {
        let membership = self.replicas.keyspaces.default_store().replication().membership;
        membership
            .members
            .keys()
            .filter_map(|id| membership.disk(*id))
            .map(|disk| format!("{disk:x}"))
            .collect()
    }

    /// A keyspace's file. The error is `Unsupported` if that takes a call that the cluster's version lacks.
    pub(crate) async fn export(&self, name: &str, is_anonymous: bool) -> io::Result<Export> {
        let keyspace = self.catalog()?.keyspace(name).cloned();
        if keyspace.is_none() && name != DEFAULT {
            return Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no keyspace {name:?}")));
        }
        let shards = LiveShards { cluster: self, keyspace, is_anonymous };
        self.exporter(shards.model())?.assemble(&shards).await
    }

    /// Until a restarted member has caught up, its users may be older than they were, so it must give out nothing.
    fn catalog(&self) -> io::Result<Catalog> {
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
            cluster.shard(&file::subject(keyspace, shard), hosts, &Part { group, ..part }).await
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
