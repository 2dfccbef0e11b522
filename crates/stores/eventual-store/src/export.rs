//! All rows of a keyspace for a backup, merged from the members that answer or from stopped ones: `(length:u32 rows)* 0:u32`.
//!
//! An acknowledged write is on W members, so the rows are complete while fewer than W members are missing.

use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use keyspaces::export::{Export, Stopped};
use sim_hooks::{planted, reached};
use storage::{Engine, Identity};
use types::{ColdSort, NodeId, Wire};

use crate::directory;
use crate::listing::{Page, Source};
use crate::replica::LOG_PROTOCOL;
use crate::store::Store;
use crate::wal::Wal;

const END: &[u8] = &0_u32.to_le_bytes();

impl Store {
    /// The rows of the members that answer. A stream that began without gaps fails if too many of them stop answering.
    ///
    /// # Errors
    /// No member answers.
    pub fn export(self) -> BoxFuture<'static, io::Result<Export>> {
        Box::pin(async move {
            let (first, gap) = self.export_page(0).await?;
            let is_complete = gap.is_none();
            let rest = stream::try_unfold((self, first.next), move |(store, cursor)| async move {
                let Some(cursor) = cursor else { return Ok(None) };
                match store.export_page(cursor).await? {
                    (_, Some(gap)) if is_complete => Err(io::Error::other(gap)),
                    (page, _) => Ok(Some((framed(&page), (store, page.next)))),
                }
            });
            let data = stream::iter([Ok(framed(&first))]).chain(rest).chain(stream::iter([Ok(END.into())]));
            Ok(Export { gaps: Vec::from_iter(gap), ..Export::of(data.boxed()) })
        })
    }

    /// The rows of stopped members. Blocks.
    ///
    /// # Errors
    /// None of them has a replica that can be opened.
    pub fn export_stopped(stopped: &Stopped<'_>) -> io::Result<Export> {
        let Some(ring) = stopped.keyspace.and_then(|keyspace| keyspace.ring.as_ref()) else {
            return Err(io::Error::other("it has no ring"));
        };
        let cluster = node::cluster_id(&[NodeId(stopped.cluster), NodeId(ring.id.0)]);
        let (mut replicas, mut missing) = (Vec::new(), Vec::new());
        for &node in ring.hosts.iter().chain(&ring.handing_over) {
            let data_dir = stopped.members.iter().find(|(member, _)| *member == node);
            let path = data_dir.map(|(_, data_dir)| directory::of_ring(&directory::root(data_dir), ring.id));
            let identity = Identity { cluster, node, protocol: LOG_PROTOCOL };
            match path.filter(|path| path.is_dir()).map(|path| Wal::open(&path, identity, stopped.keys)) {
                Some(Ok(wal)) => replicas.push(wal.engine().clone()),
                Some(Err(fault)) => missing.push(format!("{:x} ({fault})", node.0)),
                None => missing.push(format!("{:x}", node.0)),
            }
        }
        if replicas.is_empty() {
            return Err(io::Error::other(format!("its keys are on the members {}", missing.join(", "))));
        }
        let export = Export::written_by(move |out| {
            let mut cursor = Some(0);
            while let Some(start) = cursor {
                let pages: Result<_, _> =
                    replicas.iter().map(|engine| Page::read(&engine.view(), start)).collect();
                let page = Page::merge(pages.map_err(io::Error::other)?);
                out.write_all(&framed(&page))?;
                cursor = page.next;
            }
            out.write_all(END)
        });
        // Any of the others may have been joining.
        Ok(Export { gaps: Vec::from_iter(gap(1, &missing)), ..export })
    }

    async fn export_page(&self, cursor: u64) -> io::Result<(Page, Option<String>)> {
        let (mut pages, mut missing) = (Vec::new(), Vec::new());
        // A row that is handed over during one round can be missed at both ends. It has arrived before the next round.
        for _ in 0..2 {
            let listing = self.list(cursor, Source::Reachable).await.map_err(io::Error::other)?;
            missing.extend(listing.unreachable);
            pages.push(Page { rows: listing.rows, next: listing.next });
        }
        if !missing.is_empty() {
            reached!("a backup goes on without a member");
            planted!(BackupNeedsEveryMember => return Err(io::Error::other(format!("{} does not answer", missing[0]))));
            // It may have replaced one of the W members.
            missing.extend(
                self.status()
                    .members
                    .into_iter()
                    .filter(|member| member.is_joining)
                    .map(|member| member.name),
            );
        }
        missing.cold_sort();
        missing.dedup();
        Ok((Page::merge(pages), gap(self.options().quorums.w(), &missing)))
    }
}

fn gap(copies: u8, missing: &[String]) -> Option<String> {
    let may_lack = missing.len() >= copies.into();
    may_lack.then(|| format!("it may lack writes that only these members have: {}", missing.join(", ")))
}

fn framed(page: &Page) -> Bytes {
    let rows = page.rows.to_bytes();
    [&(rows.len() as u32).to_le_bytes()[..], &rows].concat().into()
}
