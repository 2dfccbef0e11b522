//! A leader's scan of one database: orphans, the audit, the sweep and expiry.

use std::collections::BTreeSet;

use transaction_recovery::{Audit, Decision, End, Evidence, Fate, Order, Orphan, Role};
use types::{NodeId, Time};

use super::database::{Attempt, Kept, Request, Rows, Sweep};
use super::leader::{Leader, TIMEOUT};
use super::{Context, bugs};

/// A scan that waits for rows.
pub(super) struct Scan {
    call: u64,
    began: Time,
    /// During an audit: the branches that the server must have.
    committed: Option<Vec<Attempt>>,
}

impl Leader {
    pub fn start_scans(&mut self, cx: &mut Context<'_>) {
        let horizon = self.horizon(cx);
        let now = cx.env.now();
        cx.cluster.disk.records.retain(|attempt, record| match record.end {
            Some((end, ended_at)) if horizon.has_expired(end) => {
                cx.oracle.on_record_expired(*attempt, now.since(ended_at));
                false
            }
            _ => true,
        });
        for (database, resource) in &mut self.resources {
            if resource.scan.as_ref().is_none_or(|scan| scan.began + TIMEOUT < now) {
                resource.scan = Some(read(cx, *database, None));
            }
        }
    }

    pub fn on_rows(&mut self, cx: &mut Context<'_>, database: NodeId, call: u64, rows: Rows) {
        let resource = self.resource(database);
        let Some(scan) = resource.scan.take_if(|scan| scan.call == call) else { return };
        if !resource.watch.has_looked() {
            return;
        }
        // The server has one name, and only the new connection shows that it may be another.
        let server = cx.databases[&database].server;
        let watermark = rows.watermarks.last().copied();
        let is_new_connection = resource.connection.replace(server) != Some(server);
        match scan.committed {
            None => {
                resource.sweeper.on_read("", is_new_connection, watermark);
                resource.prepared.clone_from(&rows.prepared);
                self.finish_orphans(cx, database, &rows.prepared);
            }
            Some(committed) => {
                let present = &rows.prepared | &rows.markers;
                if let Audit::Lost(lost) = resource.sweeper.audit(committed, &present, watermark) {
                    for attempt in lost {
                        Leader::report_damage(cx, attempt);
                    }
                    resource.sweeper.on_audited("");
                }
            }
        }
        match self.resources[&database].sweeper.audit_from() {
            Some(since) => {
                let committed = self.committed_since(cx, database, since);
                self.resource(database).scan = Some(read(cx, database, Some(committed)));
            }
            None => self.sweep(cx, database, rows),
        }
    }

    fn finish_orphans(&mut self, cx: &mut Context<'_>, database: NodeId, prepared: &BTreeSet<Attempt>) {
        for &attempt in prepared {
            let is_lost = self.relatives.is_lost(attempt.origin);
            let is_attended =
                self.active.contains_key(&attempt) || self.pending.contains(&(attempt, database));
            if is_attended || !(is_lost || self.may_remove(cx, database, attempt)) {
                continue;
            }
            let recorded = cx.cluster.disk.records.get(&attempt).map(|record| {
                (
                    Decision::Commit,
                    if record.unused == Some(database) { Role::Unused } else { Role::Participant },
                )
            });
            let decision = match (Orphan { recorded, is_lost }).fate(bugs(cx.options)) {
                Fate::Finish(decision) => decision,
                Fate::InDoubt if cx.is_calm => operators_decision(cx, database, attempt),
                Fate::InDoubt | Fate::Leave => continue,
            };
            cx.env.statistics.increase("orphans", 1);
            cx.send(database, Request::Finish(attempt, decision));
        }
    }

    fn committed_since(&self, cx: &Context<'_>, database: NodeId, since: End) -> Vec<Attempt> {
        let disk = &cx.cluster.disk;
        let committed = disk.records.iter().filter(|(attempt, record)| {
            attempt.origin == disk.origin
                && !record.is_damaged
                && record.participants.contains(&database)
                && !self.pending.contains(&(**attempt, database))
                && record
                    .end
                    .is_none_or(|(end, _)| end.position >= since.position && end.stamp_ms >= since.stamp_ms)
        });
        committed.map(|(attempt, _)| *attempt).collect()
    }

    fn sweep(&mut self, cx: &mut Context<'_>, database: NodeId, rows: Rows) {
        let horizon = self.horizon(cx);
        let stamp_ms = cx.cluster.clocks(cx.env).latest_ms;
        let disk = &cx.cluster.disk;
        let has_lost_branch =
            self.resources.values().flat_map(|it| &it.prepared).any(|it| self.relatives.is_lost(it.origin));
        let may_lack_records = has_lost_branch
            || disk.forked_at_ms.is_some_and(|stamp_ms| !horizon.has_expired(End { position: 0, stamp_ms }));
        let mut sweep = Sweep::default();
        for attempt in rows.markers {
            if self.is_settled(cx, database, attempt) {
                sweep.settled.push(Kept { attempt, id: None, stamp_ms });
            }
        }
        for kept in rows.kept.into_iter().filter(|kept| horizon.has_passed(kept.stamp_ms)) {
            let is_lost = self.relatives.is_lost(kept.attempt.origin);
            let is_ours =
                if is_lost { !may_lack_records } else { self.is_settled(cx, database, kept.attempt) };
            if is_ours {
                sweep.expired.push(kept);
            }
        }
        if !sweep.settled.is_empty() {
            let watermark = self.resource(database).sweeper.advance(disk.newest_end());
            sweep.watermark = Some((disk.origin, watermark));
            sweep.old_watermarks = rows.watermarks.into_iter().map(|old| (disk.origin, old)).collect();
        }
        if !sweep.settled.is_empty() || !sweep.expired.is_empty() {
            cx.send(database, Request::Sweep(sweep));
        }
    }

    fn is_settled(&mut self, cx: &Context<'_>, database: NodeId, attempt: Attempt) -> bool {
        let is_open = cx.cluster.disk.records.get(&attempt).is_some_and(|record| record.end.is_none());
        !is_open && !self.active.contains_key(&attempt) && self.may_remove(cx, database, attempt)
    }

    /// Whether the attempt is this history's, and no twin owns it.
    fn may_remove(&mut self, cx: &Context<'_>, database: NodeId, attempt: Attempt) -> bool {
        let disk = &cx.cluster.disk;
        let uptime = cx.cluster.clocks(cx.env).uptime;
        attempt.origin == disk.origin
            && attempt.epoch <= disk.progress.epoch
            && (attempt.epoch == disk.progress.epoch
                || self.resource(database).watch.is_cleared(uptime, attempt.epoch, attempt.sequence))
    }
}

fn read(cx: &mut Context<'_>, database: NodeId, committed: Option<Vec<Attempt>>) -> Scan {
    let call = cx.send(database, Request::ReadRows(cx.cluster.disk.origin));
    Scan { call, began: cx.env.now(), committed }
}

/// The operator orders a rollback, and lets the transaction go on if that is refused. It knows which branches a client left unused.
fn operators_decision(cx: &Context<'_>, database: NodeId, attempt: Attempt) -> Decision {
    if !cx.oracle.takes_part(attempt, database) {
        return Decision::Abort;
    }
    let has_committed_branch = cx.databases.values().any(|it| it.tables.has_trace(attempt));
    let evidence = Evidence { has_committed_branch, ..Evidence::default() };
    let decision = evidence.check(Order::End(Decision::Abort)).or_else(|_| evidence.check(Order::Continue));
    decision.expect("only a decision stands in the way of a rollback")
}
