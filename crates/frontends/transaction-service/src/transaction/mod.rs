//! The task of one transaction.
//!
//! ```text
//!   work: run operations ──▶ record durable ──▶ driver: prepare ──▶ decision durable ──▶ finish ──▶ end durable
//!           └── a failure, a time-out or an abort ─────────────────────▶┘      ▲
//!   a record that a new leader or the scan has found ──────────────────────────┘
//! ```

mod calls;
mod driver;
mod enlisted;
mod held;
mod orders;
mod undecided;
mod work;

use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Caller;
use tokio::time::Instant;
use transaction_contract::participant::BranchError;

use self::driver::Driver;
pub use self::held::hold;
use self::work::{Phases, Work};
use crate::live::{Inbox, Live, Step};
use crate::record::{Record, State};
use crate::term::Term;
use crate::{evidence, twins};

/// A database that does not answer delays the abort of its siblings for this long.
const TWIN_CHECK_WAIT: Duration = Duration::from_secs(2);

/// Starts the task of a new transaction. `first` is taken before anything in the inbox.
pub fn start(
    term: &Arc<Term>,
    live: Arc<Live>,
    inbox: Inbox,
    caller: Caller,
    deadline: Instant,
    first: Option<Step>,
) {
    let mut work = Work::new(term.clone(), live.clone(), caller, deadline);
    let owner = term.clone();
    term.spawn(async move {
        let Inbox { steps, mut orders } = inbox;
        let result = work.run(first, steps, &mut orders).await;
        let mut branches = work.into_branches();
        let driver = match result {
            Ok(Phases::One) => {
                let (started, branch) =
                    (Instant::now(), branches.pop().flatten().expect("it has a lone branch"));
                undecided::commit_in_one_phase(&owner, &live, branch, &mut orders).await;
                Driver::recover(owner, live).started_at(started)
            }
            Ok(Phases::Several) => Driver::commit(owner, live, branches, deadline).await,
            Err(reason) if live.is_unused() => return drop_unused(&owner, &live, reason),
            Err(reason) => Driver::abort(owner, live, branches, reason),
        };
        orders::drive(driver, orders).await;
    });
}

/// It leaves no record, which means abort. If its client has prepared a branch after all, the scan rolls that back.
fn drop_unused(term: &Term, live: &Live, reason: BranchError) {
    let id = {
        let mut record = live.record();
        (record.state, record.reason) = (State::Aborted, Some(reason));
        record.id.clone()
    };
    live.set_answerable();
    term.remove(&id);
}

/// Starts a task that finishes a transaction from its record. Returns false if it has one already.
pub fn resume(term: &Arc<Term>, record: Record) -> bool {
    let Some((live, inbox)) = term.adopt(record) else { return false };
    let (owner, mut orders) = (term.clone(), inbox.orders);
    term.spawn(async move {
        let settled = async {
            held::wait_for_operator(&owner, &live, &mut orders).await;
            undecided::find_outcome(&owner, &live, &mut orders).await;
        };
        tokio::select! {
            () = settled => {}
            never = evidence::keep_examining(&owner, &live) => match never {},
        }
        tokio::time::timeout(TWIN_CHECK_WAIT, rule_out_twins(&owner, &live)).await.ok();
        orders::drive(Driver::recover(owner, live), orders).await;
    });
    true
}

/// Comes before a presumed abort. A database that fails here is asked again before its own branch is rolled back.
async fn rule_out_twins(term: &Term, live: &Live) {
    let record = live.record().clone();
    if record.state == State::Preparing {
        for branch in &record.branches {
            twins::cleared(term, &branch.target, record.attempt).await.ok();
        }
    }
}
