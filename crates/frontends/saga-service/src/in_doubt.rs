//! Lists and resumes the transactions that were open at a fork. [`Records::update`] keeps the driver and clients away from them.

use futures_util::future::BoxFuture;
use saga_core::{ChangeError, Status, Transaction};
use service_kit::fork::{OpenWork, ResumeAction, WorkInDoubt};
use service_kit::{ApiError, Step, ops};

use crate::outlet::to_api;
use crate::records::{self, OPEN, Record, Records, Writer};
use crate::routes::Dtm;

pub(crate) const PREFIX: &str = "dtm/";

impl OpenWork for Dtm {
    fn in_doubt(&self) -> Result<Vec<String>, ApiError> {
        let system = self.host.system()?;
        let below = system.in_doubt_below()?;
        let (_, open) = system.range_local(&ops::prefix_range(OPEN))?;
        let older = open.kvs.iter().filter(|row| row.mod_revision < below);
        Ok(older.map(|row| format!("{PREFIX}{}", records::name_in(&row.key, OPEN.len()))).collect())
    }

    fn describe(&self, name: &str) -> Result<Option<WorkInDoubt>, ApiError> {
        let Some(Record { transaction, .. }) = find(&Records(self.host.system()?), name)? else {
            return Ok(None);
        };
        Ok(Some(WorkInDoubt {
            name: name.to_owned(),
            state: progress(&transaction),
            needs_decision: transaction.needs_decision(),
            ..WorkInDoubt::default()
        }))
    }

    fn resume<'a>(&'a self, name: &'a str, action: ResumeAction) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let records = Records(self.host.system()?);
            let row = records::key(name.strip_prefix(PREFIX).unwrap_or(name));
            let (_, transaction) = records.0.step(row, |_| plan_resumption(&records, name, action)).await?;
            self.stats.count_change(&transaction);
            Ok(())
        })
    }
}

/// How far it has come, for people.
pub(crate) fn progress(Transaction { trans_type, status, branches, .. }: &Transaction) -> String {
    let done = branches.iter().filter(|branch| branch.forward.status == Status::Succeed).count();
    format!("{}, {}, {done} of {} branches done", trans_type.name(), status.name(), branches.len())
}

fn plan_resumption(
    records: &Records,
    name: &str,
    action: ResumeAction,
) -> Result<Step<Transaction>, ApiError> {
    let same_history = records.same_history().map_err(to_api)?;
    let Record { mut transaction, mod_revision, .. } =
        find(records, name)?.ok_or_else(|| ApiError::conflict("another request has resumed it"))?;
    apply(&mut transaction, action).map_err(ApiError::conflict)?;
    let now = records::now();
    transaction.retry_now(now, now);
    transaction.updated_at = now;
    let mut write = records.to_write(&transaction, mod_revision, Writer::Operator).map_err(to_api)?;
    write.compare.push(same_history);
    Ok(Step::Write(write, transaction))
}

fn find(records: &Records, name: &str) -> Result<Option<Record>, ApiError> {
    let Some(gid) = name.strip_prefix(PREFIX) else { return Ok(None) };
    let Some(record) = records.load_local(gid).map_err(to_api)? else { return Ok(None) };
    Ok(records.is_in_doubt(&record).map_err(to_api)?.then_some(record))
}

fn apply(transaction: &mut Transaction, action: ResumeAction) -> Result<(), ChangeError> {
    match action {
        ResumeAction::Continue if transaction.needs_decision() => {
            Err(ChangeError::Refused("it may have ended either way, and needs a decision".to_owned()))
        }
        ResumeAction::Continue | ResumeAction::IgnoreFork => Ok(()),
        ResumeAction::Commit => transaction.resume_forward(),
        ResumeAction::Rollback => transaction.resume_backward(),
        ResumeAction::Forget => transaction.forget(),
    }
}
