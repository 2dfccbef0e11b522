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
mod orders;
mod undecided;
mod work;

use std::sync::Arc;

use kv::Caller;
use tokio::time::Instant;

use self::driver::Driver;
use self::work::{Phases, Work};
use crate::live::{Inbox, Live, Step};
use crate::record::Record;
use crate::term::Term;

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
        let expected = owner.journal.expect_decision();
        let result = work.run(first, steps, &mut orders).await;
        drop(expected);
        let mut branches = work.into_branches();
        let driver = match result {
            Ok(Phases::One) => {
                let (started, branch) =
                    (Instant::now(), branches.pop().flatten().expect("it has a lone branch"));
                undecided::commit_in_one_phase(&owner, &live, branch, &mut orders).await;
                Driver::recover(owner, live).started_at(started)
            }
            Ok(Phases::Several) => Driver::commit(owner, live, branches, deadline).await,
            Err(reason) => Driver::abort(owner, live, branches, reason),
        };
        orders::drive(driver, orders).await;
    });
}

/// Starts a task that finishes a transaction from its record. Returns false if it has one already.
pub fn resume(term: &Arc<Term>, record: Record) -> bool {
    let Some((live, inbox)) = term.adopt(record) else { return false };
    let (owner, mut orders) = (term.clone(), inbox.orders);
    term.spawn(async move {
        undecided::find_outcome(&owner, &live, &mut orders).await;
        orders::drive(Driver::recover(owner, live), orders).await;
    });
    true
}
