//! Exports the keyspaces of a running cluster, each shard from its state in a cut, or else from the best replica that answers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use keyspaces::export::{Export, Exporter, Request, Shards};
use keyspaces::{Catalog, DEFAULT, ETCD, GroupId, Keyspace, Ring};
use rpc::{Codec, StreamMethod};
use serving::routes::Pending;
use types::{ColdSort, NodeId, assert_invariant};

use crate::captures::CapturedPart;
use crate::cluster::Cluster;
use crate::moment::Basis;
use crate::transfer;

const EXPORT: StreamMethod<Part> = StreamMethod::new("backup.export", Codec::WIRE);
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

const NOT_CAUGHT_UP: &str =
    "has had no quorum since its start: stop it, and use `althing snapshot save --data-dir`";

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

impl Cluster {
    pub(crate) fn serve_exports(self: &Arc<Self>) {
        let served = self.clone();
        self.host().keep_serving(self.host().rpc().serve_streams(&EXPORT, move |part| {
            let cluster = served.clone();
            Ok(move |stream| {
                cluster.replicas.host.clone().spawn(async move {
                    if let Err(error) = transfer::send(cluster.local_part(&part).await, stream).await {
                        tracing::debug!("an export to another member has ended early: {error}");
                    }
                });
            })
        }));
    }

    /// A keyspace's file, with all its shards from one moment.
    ///
    /// # Errors
    /// There is no such keyspace, or no replica answers. It is `Unsupported` if that takes another member under PBFT.
    pub async fn export(self: &Arc<Self>, name: &str, is_anonymous: bool) -> io::Result<Export> {
        let has_shards = self.catalog()?.keyspace(name).is_some_and(|keyspace| keyspace.groups.len() > 1);
        self.export_from(if has_shards { self.basis().await } else { Basis::Latest }, name, is_anonymous)
            .await
    }

    /// The same, as `basis` has it.
    ///
    /// # Errors
    /// As for [`export`](Cluster::export).
    pub fn export_from<'a>(
        &'a self,
        basis: Basis,
        name: &'a str,
        is_anonymous: bool,
    ) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(async move {
            let keyspace = match &basis {
                Basis::Moment(moment) => moment.cut.catalog.keyspace(name).cloned(),
                Basis::Latest | Basis::Lost => self.catalog()?.keyspace(name).cloned(),
            };
            if keyspace.is_none() && name != DEFAULT {
                return Err(io::Error::new(
                    io::ErrorKind::NotFound,
                    format!("there is no keyspace {name:?}"),
                ));
            }
            let shards = LiveShards { cluster: self, keyspace, is_anonymous, basis: basis.clone() };
            let export = self.exporter(shards.model())?.assemble(&shards).await?;
            // The moment must last as long as the file is read.
            Ok(Export { data: export.data.inspect(move |_| _ = &basis).boxed(), ..export })
        })
    }

    /// The catalog that this member has applied.
    ///
    /// # Errors
    /// A restarted member has not caught up. Its users may be older than they were, so it must give out nothing.
    pub fn catalog(&self) -> io::Result<Catalog> {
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
        self.check_not_byzantine()?;
        let stream = self.replicas.host.rpc().open(member, &EXPORT, part, OPEN_TIMEOUT).await;
        transfer::receive(stream.map_err(io::Error::other)?).await
    }

    /// Any member of a ring merges the keys of all.
    async fn ring(&self, ring: &Ring, part: &Part) -> io::Result<Export> {
        let (mut hosts, mut outcome) = (ring.hosts.clone(), Err(no_replica()));
        hosts.retain(|host| self.replicas.is_reachable(*host));
        hosts.cold_sort_by_key(|host| *host == self.replicas.me());
        while outcome.is_err()
            && let Some(host) = hosts.pop()
        {
            outcome = self.part_on(host, part).await;
        }
        outcome
    }

    async fn shard(&self, subject: &str, hosts: Vec<NodeId>, part: &Part) -> io::Result<Export> {
        let Some((position, member)) = self.replicas.best(part.group, hosts).await else {
            return self.check_not_byzantine().and(Err(no_replica()));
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

    fn check_not_byzantine(&self) -> io::Result<()> {
        let refusal = "other members' replicas cannot be exported under PBFT";
        if self.replicas.keyspaces.default_store().trusts_peers() {
            Ok(())
        } else {
            Err(io::Error::new(io::ErrorKind::Unsupported, refusal))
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
                && let Some(leader) = moment.cut.leader_of(group)
            {
                let (request, committed) = (part.request.clone(), moment.committed.clone());
                match cluster
                    .captured(leader, &CapturedPart { cut: moment.id, group, request, committed })
                    .await
                {
                    Ok(export) => return Ok(export),
                    Err(error) => {
                        tracing::warn!(%group, "cannot export a shard as it was at the cut: {error}")
                    }
                }
            }
            let subject = destination::subject(keyspace, shard);
            let mut export = cluster.shard(&subject, hosts, &Part { group, ..part }).await?;
            if !matches!(self.basis, Basis::Latest)
                && export.gaps.is_empty()
                && cluster.history_of(keyspace).is_some()
            {
                export.gaps.push(format!("{subject} is from a later moment than the rest of the backup"));
            }
            let is_as_asked = matches!(self.basis, Basis::Latest) || cluster.history_of(keyspace).is_none();
            assert_invariant!(
                is_as_asked || !export.gaps.is_empty(),
                GapsAreNamed,
                "group {group} is not from the cut"
            );
            Ok(export)
        })
    }
}

fn no_replica() -> io::Error {
    io::Error::other("no member with a replica answers")
}
