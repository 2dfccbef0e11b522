//! Asks the members which processes they are, and whether they are writing a backup.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::join_all;
use recovery_core::scheduled_backups::Members;
use replica_reader::Cluster;
use rpc::{Codec, Method};

const RUN: Method<bool, Answer> = Method::new("backup.run", Codec::WIRE, Codec::WIRE);

/// This member's process. Its id is in memory only, so a copy of the member's disk does not have it.
pub(crate) struct Run {
    id: String,
    is_writing: AtomicBool,
}

/// While it lives, the other members take no backup.
pub(super) struct Writing<'a>(&'a Run);

struct Answer {
    id: String,
    is_writing: bool,
}

types::wire_fields! { Answer { id, is_writing } }

impl Run {
    /// Answers the other members from now on.
    pub(crate) fn start(cluster: &Arc<Cluster>) -> Arc<Run> {
        let id = format!("{:016x}", encryption::random_id() as u64);
        let run = Arc::new(Run { id, is_writing: AtomicBool::new(false) });
        let served = run.clone();
        cluster.serve(&RUN, move |_, _| {
            let answer =
                Answer { id: served.id.clone(), is_writing: served.is_writing.load(Ordering::Relaxed) };
            std::future::ready(Ok(answer))
        });
        run
    }

    pub(super) fn begin_writing(&self) -> Writing<'_> {
        self.is_writing.store(true, Ordering::Relaxed);
        Writing(self)
    }

    pub(super) async fn members(&self, cluster: &Cluster) -> Members {
        let mut members =
            Members { disks: cluster.disks(), runs: vec![self.id.clone()], ..Members::default() };
        let mut others = cluster.host().members();
        others.retain(|member| member.id != cluster.me());
        // A Byzantine member could stop all backups by saying that it writes one.
        if !cluster.keyspaces().default_store().trusts_peers() {
            return Members { has_silent: !others.is_empty(), ..members };
        }
        let timeout = cluster.keyspaces().config().election_timeout;
        let calls: Vec<_> =
            others.iter().map(|member| cluster.call(member.id, &RUN, &true, timeout)).collect();
        for answer in join_all(calls).await {
            match answer {
                Ok(Answer { id, is_writing }) => {
                    members.runs.push(id);
                    members.is_writing |= is_writing;
                }
                Err(_) => members.has_silent = true,
            }
        }
        members
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.is_writing.store(false, Ordering::Relaxed);
    }
}
