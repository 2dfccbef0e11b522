//! Binds the kv machine to a node.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consensus::FaultModel;
use consensus_dispatch::ProtocolNumber;
use etcd_machine::{Alarm, AlarmKind, Caller, Changes, Command, LeaseChange, Proposal, RequestOp};
use node::{Binding, Publication, Source, Undone};
use state_machine::{Content, Fatal, LeaderTimers, Output, StateMachine};
use types::{Batch, Epoch, NodeId, Time, Wire};

use crate::events::{AppliedEvents, Published};
use crate::holders::{self, Holder};
use crate::lease_timers::LeaseTimers;
use crate::leases;
use crate::migrations::Migrations;
use crate::reply_cache::ReplyCache;
use crate::shared::Shared;
use crate::sweeps::Sweeps;
use crate::{Machine, cost};

/// The [`Binding`] of the kv machine. [`Node::start`](crate::Node::start) makes its own; offline tools take the default.
#[derive(Debug, Default)]
pub struct KvBinding {
    pub(crate) shared: Arc<Shared>,
    sweeps: Sweeps,
    migrations: Migrations,
    /// Whether anybody watched when the current batch began.
    is_watched: bool,
}

impl KvBinding {
    fn count(&self, output: &Output<Machine>) {
        let metrics = &self.shared.metrics;
        for response in output.replies.iter().filter_map(|reply| reply.result.as_ref().ok()) {
            metrics.operations.count_command(response);
        }
        for change in &output.changes.leases {
            match change {
                LeaseChange::Granted { ttl_seconds, .. } => {
                    metrics.lease_ttls.record(Duration::from_secs((*ttl_seconds).max(0).cast_unsigned()));
                }
                LeaseChange::Revoked { .. } => metrics.leases_revoked.add(1),
                LeaseChange::Checkpointed { .. } | LeaseChange::EndKept { .. } => {}
            }
        }
    }
}

impl Binding for KvBinding {
    type Machine = Machine;

    fn source(&self) -> Source<Machine> {
        Source::Engine(Machine::open)
    }

    fn timers(&self) -> Box<dyn LeaderTimers<Machine>> {
        Box::new(LeaseTimers::new(self.shared.clone()))
    }

    fn confirms_renewal(question: &Bytes, answer: &Bytes) -> bool {
        leases::is_renewed(question, answer) || holders::is_confirmed(question, answer)
    }

    fn subjects_of(question: &Bytes) -> Vec<Bytes> {
        Holder::from_bytes(question.clone())
            .map_or_else(|_| vec![question.clone()], |holder| holder.subjects())
    }

    fn renewals_undone_by(proposal: &Proposal) -> Vec<Undone> {
        let leases = leases::renewals_undone_by(&proposal.command).into_iter().map(Undone::One);
        leases.chain(holders::undone_by(&proposal.command)).collect()
    }

    fn opened(&mut self, machine: &Machine, protocol: ProtocolNumber) {
        self.shared.set_revision(machine.revision());
        if protocol.name().is_some_and(|protocol| protocol.capabilities().fault == FaultModel::Byzantine) {
            self.shared.reply_cache.get_or_init(ReplyCache::default);
        }
    }

    /// The services write as the server. Their heartbeats are transactions too, and must enter the log on arrival.
    fn is_queued(proposal: &Proposal, is_of_clients: bool) -> bool {
        let deletes_one_key =
            |op: &RequestOp| matches!(op, RequestOp::DeleteRange(it) if it.range_end.is_empty());
        (is_of_clients || proposal.caller != Caller::Server)
            && match &proposal.command {
                Command::Put(_) | Command::LeasedTxn(_) => true,
                // The release of a lock gets through, since its holder's renewals do.
                Command::DeleteRange(delete) => !delete.range_end.is_empty(),
                Command::Txn(txn) => {
                    txn.success.len() > 2
                        || !txn.failure.is_empty()
                        || !txn.success.iter().all(deletes_one_key)
                        || txn.compare.iter().any(|compare| !compare.range_end.is_empty())
                }
                _ => false,
            }
    }

    fn before_apply(&mut self, machine: &mut Machine) {
        self.is_watched = self.shared.is_watched();
        machine.set_watched(self.is_watched);
    }

    fn committed(&mut self, machine: &Machine, entries: &[(Epoch, Content)], output: &mut Output<Machine>) {
        self.count(output);
        if let Some(reply_cache) = self.shared.reply_cache.get() {
            reply_cache.record(&batches(entries), &output.executed, &output.replies);
        }
        let revisions = std::mem::take(&mut output.changes.events);
        let events =
            (!revisions.is_empty()).then(|| Arc::new(AppliedEvents { revisions, slot: machine.applied() }));
        let has_changed = machine.revision() != self.shared.revision();
        self.shared.advance(machine.revision(), events.map(Published::Events));
        // A subscriber that came in between may have seen the revision before.
        if output.changes.events_omitted || has_changed && !self.is_watched && self.shared.is_watched() {
            self.shared.publish(Published::Jumped);
        }
        if output.changes.catalog_changed {
            self.shared.catalog.send_replace(());
        }
        if output.changes.branches_finished {
            self.shared.released.send_replace(());
        }
    }

    fn restored(&mut self, machine: &Machine) {
        self.shared.set_revision(machine.revision());
        self.shared.publish(Published::Jumped);
        self.shared.catalog.send_replace(());
        self.shared.released.send_replace(());
    }

    fn maintenance_due(&self, machine: &Machine) -> Option<Time> {
        self.sweeps.due(machine).into_iter().chain(self.migrations.due(machine)).min()
    }

    fn maintain(&mut self, machine: &mut Machine, now: Time) -> Result<(), Fatal> {
        self.sweeps.go_on(machine, now, self.shared.sweep_waiters.load(Ordering::Relaxed) > 0)?;
        self.migrations.go_on(machine, now)
    }

    fn cost(proposal: &Proposal) -> Option<usize> {
        cost::lookups(proposal)
    }

    fn publish(Publication { id, name, client_urls }: Publication) -> Option<Proposal> {
        let member = etcd_machine::Member { id: id.0, name, peer_urls: Vec::new(), client_urls };
        Some(Command::PublishMember(member).by(Caller::Server))
    }

    fn has_published(changes: &Changes) -> bool {
        changes.members_changed
    }

    fn publications(machine: &Machine) -> Result<Vec<Publication>, Fatal> {
        let publication = |etcd_machine::Member { id, name, client_urls, .. }| Publication {
            id: NodeId(id),
            name,
            client_urls,
        };
        Ok(machine
            .reader()
            .members()
            .map_err(etcd_machine::ReadError::into_fatal)?
            .into_iter()
            .map(publication)
            .collect())
    }

    fn alarm(member: NodeId) -> Option<Proposal> {
        let alarm = Alarm { kind: AlarmKind::Corrupt, member: member.0 };
        Some(Command::Alarm { alarm, is_raised: true }.by(Caller::Server))
    }
}

/// The commands of some entries.
fn batches(entries: &[(Epoch, Content)]) -> Vec<Batch> {
    let batch = |(_, content): &(Epoch, Content)| match content {
        Content::Commands(payload) => Batch::from_bytes(payload.clone()).ok(),
        _ => None,
    };
    entries.iter().filter_map(batch).collect()
}
