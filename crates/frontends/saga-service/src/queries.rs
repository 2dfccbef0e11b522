//! Shows records in the shape of dtm's tables.

use std::time::{Duration, SystemTime};

use api_types::saga::{CallView, SagaDetails, SagaPage, SagaRecord, SagaStatus, SagaView};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use saga_core::{Branch, Callback, Millis, Status, Transaction};
use service_kit::Host;

use crate::error::DtmError;
use crate::records::{OPEN, Record, Records, TRANSACTIONS};
use crate::retention::Absence;

/// Records that one `all` looks at. It may return fewer than its limit, and a position to go on from.
pub(crate) const SCAN_MAX: usize = 10_000;

/// The parameters of `all`.
pub(crate) struct Filter {
    pub gid: Option<String>,
    pub status: Option<String>,
    pub trans_type: Option<String>,
    pub created_from: Millis,
    pub created_until: Millis,
    /// The last gid of the previous page.
    pub position: String,
    pub limit: usize,
}

impl Filter {
    fn admits(&self, transaction: &Transaction) -> bool {
        self.status.as_ref().is_none_or(|status| status == transaction.status.name())
            && self.trans_type.as_ref().is_none_or(|name| name == transaction.trans_type.name())
            && (self.created_from..=self.created_until).contains(&transaction.created_at)
    }
}

pub(crate) async fn query(
    host: &Host,
    records: &Records,
    gid: &str,
    gid_retention: Duration,
) -> Result<SagaDetails, DtmError> {
    if let Some(record) = records.load(gid).await? {
        return Ok(SagaDetails {
            transaction: Some(transaction_row(&record, records.is_in_doubt(&record)?)),
            branches: branch_rows(&record.transaction),
            ..SagaDetails::default()
        });
    }
    if let Some(outcome) = records.outcome_local(gid)? {
        let view = SagaView {
            gid: gid.to_owned(),
            trans_type: outcome.trans_type.name().to_owned(),
            status: status_view(outcome.status),
            record: None,
        };
        return Ok(SagaDetails { transaction: Some(view), ..SagaDetails::default() });
    }
    let absence = records.absence(host, gid, gid_retention)?;
    Ok(SagaDetails {
        may_be_lost: matches!(absence, Absence::Lost | Absence::MayBeLost),
        forgotten: absence == Absence::Forgotten,
        ..SagaDetails::default()
    })
}

/// One page of transactions, by gid, as this member has applied them.
pub(crate) fn all(
    records: &Records,
    filter: &Filter,
    is_visible: impl Fn(&str) -> bool,
) -> Result<SagaPage, DtmError> {
    let wants_open = matches!(filter.status.as_deref(), Some("prepared" | "submitted" | "aborting"));
    let gids = match &filter.gid {
        Some(gid) => vec![gid.clone()],
        None => {
            records
                .gids_local(
                    if wants_open { OPEN } else { TRANSACTIONS },
                    &filter.position,
                    SCAN_MAX as i64 + 1,
                )?
                .1
        }
    };
    let (mut rows, mut next_position) = (Vec::new(), "");
    for (index, gid) in gids.iter().enumerate() {
        if rows.len() == filter.limit || index == SCAN_MAX {
            next_position = &gids[index - 1];
            break;
        }
        let record =
            records.load_local(gid)?.filter(|record| is_visible(gid) && filter.admits(&record.transaction));
        if let Some(record) = record {
            rows.push(transaction_row(&record, records.is_in_doubt(&record)?));
        }
    }
    Ok(SagaPage { transactions: rows, next_position: next_position.to_owned() })
}

fn transaction_row(record: &Record, is_in_doubt: bool) -> SagaView {
    let transaction = &record.transaction;
    let ended = |status| (transaction.status == status).then(|| time(transaction.updated_at));
    let wakes_at = transaction.wakes_at().filter(|_| !is_in_doubt);
    SagaView {
        gid: transaction.gid.clone(),
        trans_type: transaction.trans_type.name().to_owned(),
        status: status_view(transaction.status),
        record: Some(SagaRecord {
            id: record.create_revision,
            in_doubt: is_in_doubt,
            protocol: "http".to_owned(),
            create_time: time(transaction.created_at),
            update_time: time(transaction.updated_at),
            finish_time: ended(Status::Succeed),
            rollback_time: ended(Status::Failed),
            rollback_reason: transaction.rollback_reason.clone(),
            next_cron_time: wakes_at.map(|due| time(due.max(transaction.updated_at))),
            query_prepared: transaction.check_back.url.to_string(),
            user: transaction.owner.clone(),
            custom_data: transaction.options.custom_data.clone(),
            timeout_to_fail: transaction.options.timeout_seconds,
            retry_interval: transaction.options.retry_interval_seconds,
            last_error: transaction.check_back.retry.as_ref().map(|retry| retry.last_error.clone()),
        }),
    }
}

/// One row for each operation, the undoing one first.
fn branch_rows(transaction: &Transaction) -> Vec<CallView> {
    let mut rows = Vec::new();
    for branch in &transaction.branches {
        rows.extend(
            transaction.trans_type.undo_op().map(|op| branch_row(transaction, branch, op, &branch.undo)),
        );
        rows.push(branch_row(transaction, branch, transaction.trans_type.forward_op(), &branch.forward));
    }
    rows
}

fn branch_row(transaction: &Transaction, branch: &Branch, op: &str, callback: &Callback) -> CallView {
    CallView {
        gid: transaction.gid.clone(),
        branch_id: branch.id.clone(),
        op: op.to_owned(),
        url: callback.url.to_string(),
        bin_data: STANDARD.encode(&branch.payload),
        status: status_view(callback.status),
        skipped: callback.is_skipped,
        create_time: time(transaction.created_at),
        update_time: time(callback.finished_at.unwrap_or(transaction.created_at)),
        finish_time: callback.finished_at.map(time),
        failed_attempts: callback.retry.as_ref().map(|retry| retry.attempts),
        last_error: callback.retry.as_ref().map(|retry| retry.last_error.clone()),
    }
}

fn status_view(status: Status) -> SagaStatus {
    match status {
        Status::Prepared => SagaStatus::Prepared,
        Status::Submitted => SagaStatus::Submitted,
        Status::Aborting => SagaStatus::Aborting,
        Status::Succeed => SagaStatus::Succeed,
        Status::Failed => SagaStatus::Failed,
    }
}

fn time(millis: Millis) -> String {
    humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + Duration::from_millis(millis)).to_string()
}
