//! The requests that change a transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use api_types::saga::SkipCall;
use etcd_machine::Compare;
use saga_core::{Branch, Status, TransType, Transaction};
use secret::SecretUrl;
use service_kit::{ApiError, Host, OutboundError, SYSTEM, Step, Store};
use serving::{Freshness, Interruption};
use sim_hooks::reached;

use crate::admission::Admission;
use crate::delivery::SERVICE_SCHEME;
use crate::error::DtmError;
use crate::parents::Parents;
use crate::records::{self, Change, OPEN, Records, Writer};
use crate::request::{BranchRequest, TransRequest};
use crate::retention::Absence;
use crate::stats::Stats;
use crate::topics;

/// The longest that `wait_result` holds an answer back.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Commands<'c> {
    pub host: &'c Host,
    pub records: Records,
    /// The caller, if authentication is on.
    pub user: Option<&'c str>,
    pub stats: &'c Stats,
    pub parents: &'c Parents,
    pub admission: &'c Admission,
    /// Whether the request has a `traceparent`.
    pub is_traced: bool,
    /// How long the gid of a finished transaction is remembered.
    pub gid_retention: Duration,
}

/// What a `prepare` or a `submit` comes to.
enum Planned {
    /// The record is new, or needs no change.
    Stored,
    Changed(Box<Transaction>),
    /// The transaction is new, and these URLs must be checked first.
    Unchecked(BTreeSet<SecretUrl>),
}

impl Commands<'_> {
    pub(crate) async fn prepare(&self, request: &TransRequest) -> Result<(), DtmError> {
        let trans_type = request.trans_type()?;
        self.create_or_change(request, Status::Prepared, &|transaction| {
            transaction.prepare_again(trans_type)?;
            request.require_same_steps(transaction)
        })
        .await
    }

    pub(crate) async fn submit(&self, request: &TransRequest) -> Result<(), DtmError> {
        match self.submit_and_wait(request).await {
            Err(DtmError::Finished(outcome)) => request.submit_again(outcome),
            Err(DtmError::Overloaded(refusal)) => {
                self.admission.count_refusal(&refusal);
                Err(refusal.into())
            }
            result => result,
        }
    }

    async fn submit_and_wait(&self, request: &TransRequest) -> Result<(), DtmError> {
        let (trans_type, delay_seconds) = (request.trans_type()?, request.delay_seconds()?);
        self.create_or_change(request, Status::Submitted, &|transaction| {
            request.add_headers(transaction)?;
            transaction.submit(trans_type, delay_seconds)?;
            request.require_same_steps(transaction)
        })
        .await?;
        if !request.wait_result {
            return Ok(());
        }
        let transaction = self.wait_for_end(request.gid()?).await?;
        transaction.rollback_reason.map_or(Ok(()), |reason| Err(DtmError::Refused(reason)))
    }

    pub(crate) async fn abort(&self, request: &TransRequest) -> Result<(), DtmError> {
        let trans_type = request.trans_type()?;
        self.set_parent(request.gid()?).await;
        self.change(request.gid()?, &|transaction| {
            request.add_headers(transaction)?;
            Ok(transaction.abort(trans_type, request.rollback_reason())?)
        })
        .await?;
        if request.wait_result {
            self.wait_for_end(request.gid()?).await?;
        }
        Ok(())
    }

    pub(crate) async fn register_branch(&self, request: &BranchRequest) -> Result<(), DtmError> {
        let (trans_type, branch) = request.to_branch()?;
        self.check_urls(urls_of(&branch)).await?;
        match self.change(request.gid()?, &|transaction| Ok(transaction.register(trans_type, &branch)?)).await
        {
            Err(error @ DtmError::UnknownGid) => Err(DtmError::Refused(error.to_string())),
            result => result,
        }
    }

    pub(crate) async fn force_stop(&self, gid: &str) -> Result<(), DtmError> {
        let result =
            self.records.update(gid, Writer::Operator, &|transaction| Ok(transaction.force_stop()?)).await;
        let (stopped, _) = result.map_err(|error| self.explain(gid, error))?;
        self.stats.count_change(&stopped);
        Ok(())
    }

    pub(crate) async fn skip(&self, SkipCall { gid, branch_id, op }: &SkipCall) -> Result<(), DtmError> {
        self.change(gid, &|transaction| Ok(transaction.skip(branch_id, op, records::now())?)).await?;
        reached!("an operator skips a call of a saga");
        Ok(())
    }

    pub(crate) async fn retry_now(&self, gid: &str) -> Result<(), DtmError> {
        let now = records::now();
        self.change(gid, &|transaction| {
            transaction.retry_now(now, now);
            Ok(())
        })
        .await
    }

    /// Retries up to `limit` transactions whose next call is more than `ahead` away. Returns how many, and whether more remain.
    pub(crate) async fn retry_distant(
        &self,
        ahead: Duration,
        limit: usize,
    ) -> Result<(usize, bool), DtmError> {
        self.records.0.barrier().await?;
        let after = records::now().saturating_add(u64::try_from(ahead.as_millis()).unwrap_or(u64::MAX));
        let mut count = 0;
        for gid in self.records.gids_local(OPEN, "", 0)?.1 {
            tokio::task::consume_budget().await;
            let Some(record) = self.records.load_local(&gid)? else { continue };
            if record.transaction.is_retrying()
                && record.transaction.wakes_at() > Some(after)
                && !self.records.is_in_doubt(&record)?
            {
                if count == limit {
                    return Ok((count, true));
                }
                self.retry_now(&gid).await?;
                count += 1;
            }
        }
        Ok((count, false))
    }

    pub(crate) async fn check_urls(
        &self,
        urls: impl IntoIterator<Item = &SecretUrl>,
    ) -> Result<(), DtmError> {
        let urls: BTreeSet<&SecretUrl> = urls.into_iter().filter(|url| !url.is_empty()).collect();
        for url in urls {
            check_url(self.host, url).await?;
        }
        Ok(())
    }

    async fn set_parent(&self, gid: &str) {
        self.parents.set(self.host, &self.records.0, gid, self.is_traced).await;
    }

    async fn create_or_change(
        &self,
        request: &TransRequest,
        status: Status,
        change: Change<'_>,
    ) -> Result<(), DtmError> {
        let gid = request.gid()?;
        self.set_parent(gid).await;
        // A plan cannot wait for names to resolve, so the URLs are checked ahead. A refusal counts only once the gid is known to be new.
        let mut checked = BTreeSet::new();
        if self.records.load_local(gid)?.is_none()
            && let Ok((transaction, _)) = self.draft(request, status)
            && self.check_all(&all_urls(&transaction)).await.is_ok()
        {
            checked = all_urls(&transaction);
        }
        loop {
            let plan = |_: &Store| self.plan(request, status, change, &checked);
            let result = self.records.0.step(records::key(gid), plan).await;
            match result.map_err(|error| self.explain(gid, error))?.1 {
                Planned::Stored => return Ok(()),
                Planned::Changed(transaction) => {
                    self.stats.count_change(&transaction);
                    return Ok(());
                }
                Planned::Unchecked(urls) => {
                    self.check_all(&urls).await?;
                    checked = urls;
                }
            }
        }
    }

    fn plan(
        &self,
        request: &TransRequest,
        status: Status,
        change: Change<'_>,
        checked: &BTreeSet<SecretUrl>,
    ) -> Result<Step<Planned>, DtmError> {
        let gid = request.gid()?;
        match self.records.plan_update(gid, Writer::Client, change) {
            Ok((transaction, Some(write))) => {
                return Ok(Step::Write(write, Planned::Changed(transaction.into())));
            }
            Ok((_, None)) => return Ok(Step::Answer(Planned::Stored)),
            Err(DtmError::UnknownGid) => {}
            Err(error) => return Err(error),
        }
        let same_history = self.records.same_history()?;
        match self.records.absence(self.host, gid, self.gid_retention)? {
            Absence::Forgotten => return Err(DtmError::Forgotten),
            Absence::Lost => return Err(DtmError::MayBeLost),
            // A client's own gid cannot be told from a new one, and new work must go on after a fork.
            Absence::Unused | Absence::MayBeLost => {}
        }
        let (transaction, same_topics) = self.draft(request, status)?;
        let urls = all_urls(&transaction);
        if !urls.is_subset(checked) {
            return Ok(Step::Answer(Planned::Unchecked(urls)));
        }
        if let Some(time_limit) = time_limit(&transaction, request.wait_result) {
            self.admission.admit(&transaction, time_limit)?;
        }
        let mut write = self.records.to_write(&transaction, 0, Writer::Client)?;
        write.compare.extend(same_topics);
        write.compare.push(same_history);
        Ok(Step::Write(write, Planned::Stored))
    }

    /// The record of a new transaction, and the comparisons that hold while its topics stay as they are.
    fn draft(&self, request: &TransRequest, status: Status) -> Result<(Transaction, Vec<Compare>), DtmError> {
        let (subscriptions, same_topics) = topics::subscriptions(&self.records.0, request.topics())?;
        let owner = self.user.map(str::to_owned);
        let transaction = request.to_transaction(status, &subscriptions, records::stamp())?;
        Ok((Transaction { owner, ..transaction }, same_topics))
    }

    async fn check_all(&self, urls: &BTreeSet<SecretUrl>) -> Result<(), DtmError> {
        let urls: Vec<&SecretUrl> = urls.iter().collect();
        self.check_urls(urls).await
    }

    async fn change(&self, gid: &str, change: Change<'_>) -> Result<(), DtmError> {
        let result = self.records.update(gid, Writer::Client, change).await;
        let (transaction, has_changed) = result.map_err(|error| self.explain(gid, error))?;
        if has_changed {
            self.stats.count_change(&transaction);
        }
        Ok(())
    }

    /// A gid without a row is not always known to be unused.
    fn explain(&self, gid: &str, error: DtmError) -> DtmError {
        let DtmError::UnknownGid = error else { return error };
        match self.records.absence(self.host, gid, self.gid_retention) {
            Ok(Absence::Unused) => DtmError::UnknownGid,
            Ok(Absence::Forgotten) => DtmError::Forgotten,
            Ok(Absence::Lost | Absence::MayBeLost) => DtmError::MayBeLost,
            Err(error) => error,
        }
    }

    /// Returns the finished transaction, or `Ongoing` as soon as it has to wait for a retry or a delay.
    async fn wait_for_end(&self, gid: &str) -> Result<Transaction, DtmError> {
        let mut watch = self.records.0.watch(records::key(gid), self.records.0.revision() + 1);
        let end = async {
            loop {
                let transaction = self.records.require_local(gid)?.transaction;
                if transaction.status.is_final() {
                    return Ok(transaction);
                }
                if transaction.is_stalled(records::now()) || watch.next().await.is_err() {
                    return Err(DtmError::Ongoing);
                }
            }
        };
        let interrupted = async {
            // The transaction goes on while this member stops, and may end in time.
            if self.host.shutdown().lifecycle().interrupted(Freshness::Of(SYSTEM)).await
                == Interruption::Stopping
            {
                self.host.last_answers_due().await;
            }
        };
        tokio::select! {
            biased;
            result = tokio::time::timeout(WAIT_MAX, end) => result.unwrap_or(Err(DtmError::Ongoing)),
            () = interrupted => Err(DtmError::Ongoing),
        }
    }
}

/// Refuses a URL that may not be called. One whose name does not resolve now is checked at each call, like all others.
pub(crate) async fn check_url(host: &Host, url: &SecretUrl) -> Result<(), ApiError> {
    if url
        .expose()
        .parse::<http::Uri>()
        .is_ok_and(|uri| uri.scheme_str() == Some(SERVICE_SCHEME) && uri.port().is_none())
    {
        return Ok(());
    }
    match host.outbound().check_url(url.expose()).await {
        Err(error @ OutboundError::NotAllowed(_)) => Err(ApiError::denied(error)),
        Err(error @ OutboundError::Url(_)) => Err(ApiError::invalid(error)),
        _ => Ok(()),
    }
}

/// The time within which a new saga must finish to be of use. Without one it may wait in the queue for any time.
///
/// The other types are never refused: their calls follow a decision, which no time-out takes back.
fn time_limit(transaction: &Transaction, is_awaited: bool) -> Option<Duration> {
    if transaction.trans_type != TransType::Saga {
        return None;
    }
    let timeout = transaction.options.timeout_seconds.map(|seconds| Duration::from_secs(seconds.into()));
    timeout.into_iter().chain(is_awaited.then_some(WAIT_MAX)).min()
}

fn all_urls(transaction: &Transaction) -> BTreeSet<SecretUrl> {
    let of_branches = transaction.branches.iter().flat_map(urls_of);
    of_branches.chain([&transaction.check_back.url]).cloned().collect()
}

fn urls_of(branch: &Branch) -> [&SecretUrl; 2] {
    [&branch.forward.url, &branch.undo.url]
}
