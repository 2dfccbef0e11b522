//! Transactions whose outcome is not the coordinator's to choose, so that "no decision" does not mean abort.
//!
//! A lone branch commits in one phase, and its participant decides. A transaction from before a restore may have been decided after
//! the backup, and only an operator can find out how.

use std::time::Duration;

use atomic_commit::Outcome;
use futures_util::future::OptionFuture;
use sim_hooks::{knob, planted, reached};
use tokio::sync::mpsc;
use transaction_contract::operation::Target;
use transaction_contract::participant::{Branch, BranchError, Ending, ErrorKind, within_timeout};
use transaction_contract::row::now_ms;

use super::calls::finish_verified;
use super::driver::save_traced;
use crate::live::{Live, Order, Resolution};
use crate::record::{BranchState, Record, State};
use crate::term::Term;

const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// After this long, the client is told that the outcome is unknown.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(5);

knob! {
    /// Gives a simulated fault the time to strike while only the participant knows the outcome.
    const PAUSE_AFTER_ONE_PHASE: Duration = Duration::ZERO, simulated: Duration::from_millis(100)..=Duration::from_millis(500);
}

/// Returns when the outcome is durable. The record comes first, so that a new leader knows whom to ask.
pub async fn commit_in_one_phase(
    term: &Term,
    live: &Live,
    branch: Box<dyn Branch>,
    orders: &mut mpsc::Receiver<Order>,
) {
    let (durable, target) = {
        let mut record = live.record();
        (record.state, record.prepared_at_ms, record.is_one_phase) = (State::Preparing, Some(now_ms()), true);
        record.note("committing in one phase");
        let is_recorded = true;
        planted!(OnePhaseSkipsRecord => let is_recorded = false);
        let durable = is_recorded.then(|| save_traced(term, live, &record, Vec::new(), "record branches"));
        (OptionFuture::from(durable), record.branches[0].target.clone())
    };
    let is_keyspace = matches!(target, Target::Keyspace(_));
    durable.await;
    let mut span = live.span(&live.record(), format_args!("commit {target}"));
    let result =
        within_timeout(span.scope(branch.commit_in_one_phase())).await.inspect_err(|error| span.fail(error));
    drop(span);
    if !PAUSE_AFTER_ONE_PHASE.get().is_zero() {
        tokio::time::sleep(PAUSE_AFTER_ONE_PHASE.get()).await;
    }
    match result {
        // The keyspace has the outcome on a quorum, and keeps it until the transaction's end is durable.
        Ok(()) if is_keyspace => {
            reached!("a keyspace commits in one phase");
            let mut record = live.record();
            note_ending(&mut record, Outcome::Commit);
            set_outcome(&mut record, Outcome::Commit);
            term.writer.save_deferred(&record);
            term.metrics.count(Outcome::Commit);
        }
        Ok(()) => follow_participant(term, live, Outcome::Commit).await,
        Err(error) if is_keyspace && error.kind != ErrorKind::Unavailable => {
            live.record().reason = Some(error.at(target));
            follow_participant(term, live, Outcome::Abort).await;
        }
        Err(error) => {
            live.record().reason = Some(error.at(target));
            find_outcome(term, live, orders).await;
        }
    }
}

/// Returns when the outcome of such a transaction is durable, and at once for any other.
pub async fn find_outcome(term: &Term, live: &Live, orders: &mut mpsc::Receiver<Order>) {
    let (is_restored, is_one_phase) = match &*live.record() {
        record if record.state == State::Preparing => {
            (record.attempt.origin != term.origin(), record.is_one_phase)
        }
        _ => return,
    };
    let why = if is_restored {
        "it may have been decided in the history that this cluster has lost"
    } else if is_one_phase {
        let ending = tokio::select! {
            ending = ask_participant(term, live) => ending,
            order = forced_order(orders) => return follow_operator(term, live, order).await,
        };
        match ending {
            Ending::Committed => return follow_participant(term, live, Outcome::Commit).await,
            Ending::RolledBack => return follow_participant(term, live, Outcome::Abort).await,
            Ending::Mixed | Ending::Unknown => {
                "the participant failed during the commit, and cannot tell how it ended"
            }
        }
    } else {
        return;
    };
    {
        let mut record = live.record();
        tracing::error!(transaction = %record.id, "an operator must resolve a transaction: {why}");
        record.note(format!("in doubt: {why}"));
        record.is_in_doubt = true;
    }
    live.set_answerable();
    follow_operator(term, live, forced_order(orders).await).await;
}

/// Ends the branch if it still runs, and asks how it ended, until the database answers.
async fn ask_participant(term: &Term, live: &Live) -> Ending {
    let (target, branch) = {
        let record = live.record();
        (record.branches[0].target.clone(), record.in_doubt(0))
    };
    let (started, mut delay) = (tokio::time::Instant::now(), RETRY_MIN);
    loop {
        match finish_verified(term, &target, &branch, Outcome::Abort).await {
            Ok(ending) => return ending,
            Err(error) => live.record().note_failure(0, error),
        }
        if started.elapsed() > ANSWER_DELAY_MAX {
            live.set_answerable();
        }
        tokio::time::sleep(delay).await;
        delay = RETRY_MAX.min(delay * 2);
    }
}

async fn forced_order(orders: &mut mpsc::Receiver<Order>) -> Order {
    loop {
        let order = orders.recv().await.expect("the transaction holds a sender");
        if order.force {
            return order;
        }
        order
            .reply
            .send(Err("its outcome is unknown; look at its participants, then repeat this with force"))
            .ok();
    }
}

async fn follow_participant(term: &Term, live: &Live, outcome: Outcome) {
    decide(term, live, outcome, |record| note_ending(record, outcome)).await;
}

fn note_ending(record: &mut Record, outcome: Outcome) {
    let branch = &mut record.branches[0];
    (branch.state, branch.error) = (Ending::from(outcome).into(), None);
    let event =
        format!("{} {}", branch.target, if outcome == Outcome::Commit { "committed" } else { "rolled back" });
    record.note(event);
    record.reason.get_or_insert_with(|| BranchError::unavailable("the leader changed before the commit"));
}

async fn follow_operator(term: &Term, live: &Live, Order { action, by, reply, .. }: Order) {
    let (outcome, event) = match action {
        Resolution::Commit => (Outcome::Commit, format!("committed by {by}")),
        Resolution::Rollback => (Outcome::Abort, format!("rolled back by {by}")),
        Resolution::Forget => (Outcome::Abort, format!("forgotten by {by}")),
    };
    decide(term, live, outcome, |record| {
        if action == Resolution::Forget || record.is_one_phase {
            record.branches.iter_mut().for_each(|branch| branch.state = BranchState::Abandoned);
        }
        record.reason = Some(BranchError::new(ErrorKind::Rejected, &event));
        record.note(event);
    })
    .await;
    reply.send(Ok(())).ok();
}

/// Clients see the change only once it is durable.
async fn decide(term: &Term, live: &Live, outcome: Outcome, change: impl FnOnce(&mut Record)) {
    let mut record = live.record().clone();
    change(&mut record);
    set_outcome(&mut record, outcome);
    save_traced(term, live, &record, Vec::new(), "record decision").await;
    term.metrics.count(outcome);
    *live.record() = record;
}

fn set_outcome(record: &mut Record, outcome: Outcome) {
    (record.state, record.is_in_doubt) = (atomic_commit::Record::Decided(outcome).into(), false);
    record.apply_findings();
    match outcome {
        Outcome::Commit => record.reason = None,
        Outcome::Abort => record.discard_effects(),
    }
}
