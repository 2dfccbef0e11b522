//! Tries on a new resource what recovery will need: a branch is prepared, its connection is dropped, and another connection ends it.
//!
//! A version or a list of rights only suggests that this works. The branch has no statement of a client, and is rolled back.

use std::sync::Arc;
use std::time::Duration;

use atomic_commit::{Outcome, Protocol};
use etcd_machine::Caller;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use transaction_contract::operation::Concurrency;
use transaction_contract::participant::{
    BranchError, BranchStart, CALL_TIMEOUT, Ending, ErrorKind, InDoubt, LONE_BRANCHES_ONLY, Participant,
    within_timeout,
};
use transaction_contract::xid::{TransactionId, Xid};

use crate::record::Record;
use crate::term::Term;

/// MySQL and MariaDB release a branch shortly after its connection has closed.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Returns a warning if the database does not prepare. Fails if it prepares a branch that recovery could not end.
pub async fn rehearse(
    term: &Arc<Term>,
    database: Arc<dyn Participant>,
    caller: Caller,
) -> Result<Option<String>, BranchError> {
    let attempt = term.next_attempt();
    let record = Record::new(TransactionId::assigned(attempt).in_history(term.ancestry.history()), attempt);
    let start = BranchStart {
        xid: record.xid(0),
        caller,
        protocol: Protocol::TwoPhase,
        concurrency: Concurrency::default(),
        timestamp: record.timestamp,
        deadline: Instant::now() + CALL_TIMEOUT,
        class: 0,
        key_rows: Vec::new(),
        is_voting: false,
    };
    // While it is open, the scan of another resource for the same database does not take the branch for an orphan. After a crash it does.
    let (live, _) = term.adopt(record).expect("a new attempt has a new id");
    live.set_unused(true);
    let (owner, (sender, result)) = (term.clone(), oneshot::channel());
    // In a task of its own, so that a client which leaves does not leave the branch prepared.
    term.spawn(async move {
        let outcome = prepare_and_recover(&*database, &start).await;
        owner.remove(&start.xid.transaction);
        sender.send(outcome).ok();
    });
    result.await.map_err(|_| BranchError::unavailable("the leader changed"))?
}

async fn prepare_and_recover(
    database: &dyn Participant,
    start: &BranchStart,
) -> Result<Option<String>, BranchError> {
    let mut branch = within_timeout(database.begin(start)).await?;
    if let Err(error) = within_timeout(branch.prepare()).await {
        // If only the answer was lost, the resource's first scan rolls the branch back.
        return Ok(Some(format!(
            "a trial branch could not be prepared: {error}; until that is corrected, {LONE_BRANCHES_ONLY}"
        )));
    }
    let prepared = InDoubt { xid: start.xid.clone(), receipt: branch.receipt(), was_prepared: true };
    if let Err(error) = within_timeout(check_listed(database, &start.xid)).await {
        return match within_timeout(branch.finish(Outcome::Abort)).await {
            Ok(_) => Err(error),
            Err(_) => Err(left_behind(&start.xid, &error)),
        };
    }
    drop(branch);
    match within_timeout(roll_back(database, &prepared)).await {
        Ok(Ending::RolledBack) => Ok(None),
        Ok(ending) => Err(BranchError::new(
            ErrorKind::Invalid,
            format_args!("a trial branch was rolled back, and the database reports it as {ending:?}"),
        )),
        Err(error) => Err(left_behind(&start.xid, &error)),
    }
}

async fn check_listed(database: &dyn Participant, xid: &Xid) -> Result<(), BranchError> {
    let listed = database.prepared().await.map_err(|error| error.at("prepared branches cannot be listed"))?;
    let obstacle = match listed.into_iter().find(|branch| branch.xid == *xid) {
        Some(branch) => branch.obstacle,
        None => Some("a second connection does not see it; register the primary itself, and no proxy that spreads connections".to_owned()),
    };
    match obstacle {
        Some(why) => Err(BranchError::new(
            ErrorKind::Invalid,
            format_args!("recovery could not end a trial branch: {why}"),
        )),
        None => Ok(()),
    }
}

/// Repeats the call as the driver of a transaction does, but gives up in time to report the last error.
async fn roll_back(database: &dyn Participant, branch: &InDoubt) -> Result<Ending, BranchError> {
    let deadline = Instant::now() + CALL_TIMEOUT / 2;
    loop {
        match database.finish(branch, Outcome::Abort).await {
            Err(error) if error.kind == ErrorKind::Unavailable && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

fn left_behind(xid: &Xid, cause: &BranchError) -> BranchError {
    BranchError::new(
        ErrorKind::Invalid,
        format_args!(
            "the trial branch {xid} may still be prepared, so roll it back by hand; recovery failed to end it: {cause}"
        ),
    )
}
