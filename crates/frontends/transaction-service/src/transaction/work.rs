//! The active phase: operations run in their branches, and nothing is stored yet.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Caller;
use futures_util::future::{BoxFuture, try_join_all};
use sim_hooks::{planted, reached};
use tokio::sync::mpsc;
use tokio::time::Instant;
use transaction_contract::marker_table;
use transaction_contract::operation::{Action, Operation, Output, Target};
use transaction_contract::participant::{
    Branch, BranchError, BranchStart, ErrorKind, Script, guarded, within_timeout,
};
use transaction_contract::raw_json::Json;
use transaction_contract::xid::Xid;

use super::enlisted::EnlistedBranch;
use crate::limits::{BRANCHES_MAX, RESULTS_BYTES_MAX};
use crate::live::{Commit, Live, Order, Resolution, Step};
use crate::record::{BranchRecord, Record, Role};
use crate::term::Term;
use crate::{evidence, twins};

/// A database that hangs delays a transaction that may never use it by no more than this.
const OFFER_WAIT: Duration = Duration::from_millis(250);

/// In the order of the record's branches. `None` stands for one that was dropped in the middle of a call.
pub type Branches = Vec<Option<Box<dyn Branch>>>;

/// How a transaction is to commit.
pub enum Phases {
    One,
    Several,
}

pub struct Work {
    term: Arc<Term>,
    live: Arc<Live>,
    caller: Caller,
    deadline: Instant,
    branches: Vec<Box<dyn Branch>>,
    /// The branch that is in the middle of a call.
    busy: Option<usize>,
    is_one_shot: bool,
    /// Where an operation is running, for the message of a time-out.
    running_in: Option<Target>,
}

impl Work {
    pub fn new(term: Arc<Term>, live: Arc<Live>, caller: Caller, deadline: Instant) -> Work {
        Work {
            term,
            live,
            caller,
            deadline,
            branches: Vec::new(),
            busy: None,
            is_one_shot: false,
            running_in: None,
        }
    }

    /// Takes steps until the client asks to commit. An error is the reason to abort.
    pub async fn run(
        &mut self,
        first: Option<Step>,
        steps: mpsc::Receiver<Step>,
        orders: &mut mpsc::Receiver<Order>,
    ) -> Result<Phases, BranchError> {
        let deadline = self.deadline;
        self.is_one_shot = first.is_some();
        tokio::select! {
            result = self.take_steps(first, steps) => return result,
            reason = rollback_order(orders) => return Err(reason),
            () = tokio::time::sleep_until(deadline) => {}
        }
        let message = match &self.running_in {
            Some(target) => format!("timed out while waiting for {target}"),
            None => "timed out before the client asked to commit".to_owned(),
        };
        Err(BranchError::new(ErrorKind::Timeout, message))
    }

    /// Also puts their receipts into the record.
    pub fn into_branches(self) -> Branches {
        for (recorded, branch) in self.live.record().branches.iter_mut().zip(&self.branches) {
            recorded.receipt = branch.receipt();
        }
        self.branches
            .into_iter()
            .enumerate()
            .map(|(index, branch)| (self.busy != Some(index)).then_some(branch))
            .collect()
    }

    async fn take_steps(
        &mut self,
        mut first: Option<Step>,
        mut steps: mpsc::Receiver<Step>,
    ) -> Result<Phases, BranchError> {
        loop {
            let step = match first.take() {
                Some(step) => step,
                None => {
                    self.live.silence().since = Some(Instant::now());
                    steps.recv().await.expect("the transaction holds a sender")
                }
            };
            self.live.silence().since = None;
            match step {
                Step::Execute(operations, joiner, reply) => {
                    let results = self.execute_all(&operations, joiner).await?;
                    reply.send(results).ok();
                }
                Step::Enlist(target, Role::Offer, reply) => {
                    // A client that needs the database after all enlists it, and is then told what is wrong.
                    if let Ok(Ok(offer)) =
                        tokio::time::timeout(OFFER_WAIT, self.enlist(&target, Role::Offer)).await
                    {
                        reply.send(offer).ok();
                    }
                }
                Step::Enlist(target, role, reply) => {
                    reply.send(self.enlist(&target, role).await.map_err(|error| error.at(target))?).ok();
                }
                Step::Commit(Commit { operations, result, mut votes }) => {
                    self.live.parts().close()?;
                    let results = self.execute_all(&operations, None).await?;
                    {
                        let mut record = self.live.record();
                        (record.results, record.result) = (Some(results), result);
                        for (branch, number) in self.branches.iter_mut().zip(0..) {
                            if let Some(vote) = votes.remove(&record.xid(number).to_string()) {
                                branch.take_vote(vote);
                            }
                        }
                    }
                    return self.phases().await;
                }
            }
        }
    }

    /// Visits participants in the order of their names. No database sees a deadlock that runs through another one, and
    /// with one global order, one-shot transactions form none.
    async fn execute_all(
        &mut self,
        operations: &[Operation],
        joiner: Option<Caller>,
    ) -> Result<Vec<Json>, BranchError> {
        self.live.record().targets.extend(operations.iter().map(|operation| operation.target.clone()));
        let mut in_order: Vec<(usize, &Operation)> = operations.iter().enumerate().collect();
        in_order.sort_by_key(|(_, operation)| &operation.target);
        let mut results = vec![Json::default(); operations.len()];
        let mut results_bytes = 0;
        let mut unannounced = Some(joiner.unwrap_or_else(|| self.caller.clone()));
        for (index, operation) in in_order {
            self.running_in = Some(operation.target.clone());
            let mut span = self.live.span(&self.live.record(), format_args!("execute {}", operation.target));
            if let Some(caller) = unannounced.take_if(|_| matches!(operation.target, Target::Keyspace(_))) {
                span.scope(pin!(self.announce(&caller, operations)))
                    .await
                    .inspect_err(|error| span.fail(error))?;
            }
            let result =
                span.scope(pin!(self.execute(operation))).await.inspect_err(|error| span.fail(error));
            results[index] = Json::of(&result.map_err(|error| error.at(&operation.target))?);
            results_bytes += results[index].text().len();
            if results_bytes > RESULTS_BYTES_MAX {
                return Err(BranchError::new(ErrorKind::Rejected, "the results are larger than 2 MiB"));
            }
        }
        self.running_in = None;
        Ok(results)
    }

    /// Lets all keyspaces of a request read at the same time. They come after the databases, so their reads are as fresh as can be.
    async fn announce(&mut self, caller: &Caller, operations: &[Operation]) -> Result<(), BranchError> {
        let mut actions = BTreeMap::<&Target, Vec<&Action>>::new();
        for operation in operations.iter().filter(|it| matches!(it.target, Target::Keyspace(_))) {
            actions.entry(&operation.target).or_default().push(&operation.action);
        }
        let mut by_branch = BTreeMap::new();
        for (target, actions) in actions {
            by_branch
                .insert(self.branch_in(target).await.map_err(|error| error.at(target))?, (target, actions));
        }
        let mut calls = Vec::new();
        for (index, branch) in self.branches.iter_mut().enumerate() {
            if let Some((target, actions)) = by_branch.remove(&index) {
                let call = branch.announce(caller, actions);
                calls.push(async move { guarded(call).await.map_err(|error| error.at(target)) });
            }
        }
        try_join_all(calls).await.map(drop)
    }

    /// The transaction could not commit any more, and the lock's next holder may need its rows.
    fn abort_after(&self, lock_loss: BoxFuture<'static, BranchError>) {
        planted!(LostGuardStays => return);
        let live = self.live.clone();
        self.term.spawn(async move {
            tokio::select! {
                reason = lock_loss => {
                    reached!("an open transaction loses the lock of its guard");
                    live.abort(reason).await;
                }
                () = live.answerable() => {}
            }
        });
    }

    async fn execute(&mut self, operation: &Operation) -> Result<Output, BranchError> {
        if let Action::Publish(publication) = &operation.action {
            self.term.outbox.check_destination(&publication.destination).await?;
            let mut record = self.live.record();
            let message = self.term.outbox.next_message(
                record.attempt,
                record.user.clone(),
                &record.messages,
                publication,
            )?;
            let id = message.id.clone();
            record.add_message(message);
            return Ok(Output { message_id: Some(id), ..Output::default() });
        }
        let index = self.branch_in(&operation.target).await?;
        self.busy = Some(index);
        let result = guarded(self.branches[index].execute(&operation.action)).await;
        self.busy = None;
        if let Some(lock_loss) = self.branches[index].take_lock_loss() {
            self.abort_after(lock_loss);
        }
        let may_fail = matches!(&operation.action, Action::Sql(statement) if statement.allow_failure);
        match result {
            Err(error) if may_fail && error.kind == ErrorKind::Rejected && error.sqlstate.is_some() => {
                Ok(Output { error: Some(error), ..Output::default() })
            }
            result => result,
        }
    }

    async fn phases(&mut self) -> Result<Phases, BranchError> {
        // Messages need the coordinator's own decision.
        if self.branches.len() != 1 || !self.live.record().messages.is_empty() {
            return Ok(Phases::Several);
        }
        let target = self.live.record().branches[0].target.clone();
        (self.busy, self.running_in) = (Some(0), Some(target.clone()));
        let is_ready = guarded(self.branches[0].ready_for_one_phase()).await;
        self.busy = None;
        Ok(if is_ready.map_err(|error| error.at(target))? { Phases::One } else { Phases::Several })
    }

    /// The index of the branch that runs the target's operations, which is opened at first use.
    async fn branch_in(&mut self, target: &Target) -> Result<usize, BranchError> {
        let known = self.live.record().branches.iter().position(|it| it.target == *target && !it.is_enlisted);
        if let Some(index) = known {
            return Ok(index);
        }
        let start = self.next_branch(target, Role::Owner).await?;
        self.branches.push(guarded(self.term.participants.find(target)?.begin(&start)).await?);
        self.live.record().branches.push(BranchRecord::new(target.clone(), start.xid.branch, None));
        Ok(start.xid.branch.into())
    }

    async fn enlist(&mut self, target: &Target, role: Role) -> Result<(Xid, Script), BranchError> {
        let start = self.next_branch(target, role).await?;
        let database = self.term.participants.find(target)?;
        let script = within_timeout(database.enlistable()?.script(&start)).await?;
        let xid = start.xid;
        let branch =
            BranchRecord { is_enlisted: true, role, ..BranchRecord::new(target.clone(), xid.branch, None) };
        self.live.record().branches.push(branch);
        self.branches.push(Box::new(EnlistedBranch::new(database, xid.clone(), script.server.clone())));
        Ok((xid, script))
    }

    async fn next_branch(&mut self, target: &Target, role: Role) -> Result<BranchStart, BranchError> {
        if self.branches.len() >= BRANCHES_MAX {
            let message = format!("a transaction has at most {BRANCHES_MAX} participants");
            return Err(BranchError::new(ErrorKind::Invalid, message));
        }
        // A one-shot request has waited for this before it was admitted.
        if self.live.record().id.stem().is_some() {
            evidence::await_look(&self.term, target).await?;
        }
        twins::note_use(&self.term, target);
        let record = self.live.record();
        let xid = record.xid(self.branches.len() as u8);
        Ok(BranchStart {
            key_rows: key_rows(&self.term, &record, target, role, &xid),
            // A service that joins may have an older library.
            is_voting: role != Role::Joiner && self.live.begun.get().is_some_and(|begun| begun.is_voting),
            xid,
            caller: self.caller.clone(),
            protocol: record.protocol.into(),
            concurrency: record.concurrency,
            timestamp: record.timestamp,
            deadline: self.deadline,
            class: BuildHasherDefault::<DefaultHasher>::new().hash_one((
                &record.user,
                &record.targets,
                self.is_one_shot,
            )),
        })
    }
}

/// The rows by which a database refuses a second commit under the client's own id (CommitsOnce).
///
/// A key is the same in every attempt, and in every fork of the cluster. Two branches of one attempt may be in the same database, where
/// they would wait for each other's key. So it also names the resource, and the branch's place there. The places of joined services
/// are counted apart, since an offer that only some attempts have would shift them.
fn key_rows(term: &Term, record: &Record, target: &Target, role: Role, xid: &Xid) -> Vec<String> {
    planted!(KeyIsNotWritten => return Vec::new());
    // A key would hide these two, which still matter to ids from before cluster version 7.
    planted!(LostIdRunsAgain => return Vec::new());
    planted!(MarkersGoAtOnce => return Vec::new());
    let Target::Resource(name) = target else {
        return Vec::new();
    };
    let Some(stem) = record.own_stem() else { return Vec::new() };
    let is_joined = role == Role::Joiner;
    let peers =
        record.branches.iter().filter(|it| it.target == *target && (it.role == Role::Joiner) == is_joined);
    let place = format!("{:x}/{name}/{is_joined}/{}", term.ancestry.family(), peers.count());
    marker_table::key_rows(stem.key_in(&place), xid)
}

/// Waits for an order to roll back, and refuses the others.
async fn rollback_order(orders: &mut mpsc::Receiver<Order>) -> BranchError {
    loop {
        let order = orders.recv().await.expect("the transaction holds a sender");
        if order.action == Resolution::Rollback {
            order.reply.send(Ok(())).ok();
            return order.reason;
        }
        order.reply.send(Err("it is still active, so it can only be rolled back")).ok();
    }
}
