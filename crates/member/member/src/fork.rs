//! Lists and resumes the work of all services that is in doubt after a fork. The leader of `system` answers, since it runs that work.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api_types::fork::{
    Fork, ForkStatus, NotResumed, PATH, PendingScan, RESUME_PATH, RESUMED_MAX, ResumeAction, ResumeReport,
    ResumeWork, WorkInDoubt,
};
use futures_util::future::join_all;
use http::{Request, StatusCode};
use rpc::{CallError, Codec, Method};
use service_kit::fork::OpenWork;
use service_kit::{ApiError, Host, Identity, Route, Store, StoreError, json};
use serving::health::{Condition, Report};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Outcome, Schema, handler};
use types::sync::lock;
use types::{ColdSort, NodeId};

use crate::Setup;

/// The page after this name. An error says why the leader cannot answer now.
const LIST: Method<String, Result<ForkStatus, String>> = Method::new("fork.list", Codec::JSON, Codec::JSON);
const RESUME: Method<ResumeWork, ResumeReport> = Method::new("fork.resume", Codec::JSON, Codec::JSON);

sim_hooks::knob! {
    /// The names in one page of a listing.
    const PAGE_LEN: usize = 1000, simulated: 1..=4;
}
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a listing waits for a leader to be elected and to take over.
const LEADER_WAIT: Duration = Duration::from_secs(10);
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(100);
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// While nothing is in doubt. A branch of the lost history can still be found later.
const RECOUNT_EVERY: Duration = Duration::from_secs(60);

struct Forks {
    host: Host,
    services: Vec<Arc<dyn OpenWork>>,
    /// Only the leader of `system` has one.
    condition: Mutex<Option<Condition>>,
}

pub(crate) fn start(host: &Host, services: Vec<Arc<dyn OpenWork>>, setup: &mut Setup) {
    let forks = Arc::new(Forks { host: host.clone(), services, condition: Mutex::default() });
    host.spawn(serving::supervise("counting work in doubt", forks.clone(), Forks::keep_counting));
    let listing = forks.clone();
    host.serve_peers(&LIST, move |after| {
        let page = listing.clone().list_here(after);
        async move { Ok(page.await.map_err(|error| error.to_string())) }
    });
    let resuming = forks.clone();
    host.serve_peers(&RESUME, move |request| {
        let forks = resuming.clone();
        async move { Ok(forks.resume_here(&request).await) }
    });
    let list =
        Operation::new("fork", "listWorkInDoubt", "Show the last fork in history, and the work in doubt")
            .query("after", Schema::STRING, "The `next` of the page before.")
            .response(200, "One page.", Schema::of::<ForkStatus>())
            .error(409, "The cluster is a mirror, or its version is below 5.");
    let resume = Operation::new("fork", "resumeWork", "Let work in doubt go on")
        .body(Schema::of::<ResumeWork>())
        .response(200, "What became of each name.", Schema::of::<ResumeReport>())
        .error(409, "The cluster is a mirror, its version is below 5, or this is not its last fork.");
    let routes = vec![
        Route::get(PATH, Access::Root, Some(list), handler(&forks, Forks::list)),
        Route::post(RESUME_PATH, Access::Root, Some(resume), handler(&forks, Forks::resume)),
    ];
    setup.add(routes, forks);
}

impl Forks {
    async fn list(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let after = json::query(&request, "after").unwrap_or_default();
        let lacks_leader = |error: &ApiError| error.status == StatusCode::SERVICE_UNAVAILABLE;
        let attempt = || self.clone().list_at_leader(after.clone());
        Ok(json::ok(&timing::retry_until(LEADER_WAIT, LEADER_RETRY_DELAY, attempt, lacks_leader).await?))
    }

    async fn list_at_leader(self: Arc<Self>, after: String) -> Result<ForkStatus, ApiError> {
        let system = match self.system().await {
            // Without that keyspace, no service has any work.
            Err(error) if error.status == StatusCode::PRECONDITION_FAILED => {
                return Ok(ForkStatus { fork: self.last_fork().await?, ..ForkStatus::default() });
            }
            system => system?,
        };
        let Some(leader) = self.other_leader(&system) else { return self.list_here(after).await };
        let answer = self.host.rpc().call(leader, &LIST, &after, CALL_TIMEOUT).await;
        answer.map_err(ApiError::unavailable)?.map_err(ApiError::unavailable)
    }

    async fn list_here(self: Arc<Self>, after: String) -> Result<ForkStatus, ApiError> {
        let fork = self.system().await?.fork()?;
        let own = Fork::history_after(fork.clone()).id;
        let last = self.last_fork().await?;
        // `fork promote` changes only the cluster's record, and not the copy in `system`.
        let fork = fork.map(|fork| last.clone().filter(|last| last.id == fork.id).unwrap_or(fork));
        let later_fork = last.filter(|last| last.history.as_ref().is_some_and(|it| it.id > own));
        let page = move || {
            // First, so that a scan which ends meanwhile is not missed together with its findings.
            let pending_scans = if fork.is_some() { self.pending_scans()? } else { Vec::new() };
            let mut names = self.names()?;
            names.retain(|name| *name > after);
            names.cold_sort();
            let next = (names.len() > PAGE_LEN.get()).then(|| names[PAGE_LEN.get() - 1].clone());
            let mut in_doubt = Vec::new();
            for name in names.iter().take(PAGE_LEN.get()) {
                in_doubt.extend(self.find(name)?.map(|(_, work)| work));
            }
            Ok(ForkStatus { fork, later_fork, pending_scans, in_doubt, next })
        };
        serving::spawn_blocking(page).await.map_err(ApiError::internal)?
    }

    async fn resume(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let request: ResumeWork = json::read(request.into_body()).await?;
        if request.names.len() > RESUMED_MAX {
            return Err(ApiError::invalid(format_args!("a request takes at most {RESUMED_MAX} names")));
        }
        let system = self.system().await?;
        if system.fork()?.is_none_or(|fork| fork.id != request.fork) {
            return Err(ApiError::conflict(
                "this is not the cluster's last fork; list the work in doubt again",
            ));
        }
        caller.audit(format_args!("ordered {:?} for work in doubt: {:?}", request.action, request.names));
        let Some(leader) = self.other_leader(&system) else {
            return Ok(json::ok(&self.resume_here(&request).await));
        };
        match self.host.rpc().call(leader, &RESUME, &request, CALL_TIMEOUT).await {
            Ok(report) => Ok(json::ok(&report)),
            Err(error @ CallError::NotSent(_)) => Err(ApiError::unavailable(error)),
            Err(CallError::Unknown(_)) => Err(StoreError::Unknown.into()),
        }
    }

    async fn resume_here(&self, request: &ResumeWork) -> ResumeReport {
        let attempts: Vec<_> =
            request.names.iter().map(|name| self.resume_one(name, request.action)).collect();
        let outcomes = join_all(attempts).await;
        let mut report = ResumeReport::default();
        for (name, outcome) in request.names.iter().cloned().zip(outcomes) {
            match outcome {
                Ok(()) => report.resumed.push(name),
                Err(error) => report.failed.push(NotResumed { name, reason: error.to_string() }),
            }
        }
        report
    }

    async fn resume_one(&self, name: &str, action: ResumeAction) -> Result<(), ApiError> {
        let (service, _) = self.find(name)?.ok_or_else(|| ApiError::not_found("it is not in doubt"))?;
        service.resume(name, action).await
    }

    /// With every write that was acknowledged before this call.
    async fn system(&self) -> Result<Store, ApiError> {
        let system = self.host.system()?;
        system.barrier().await?;
        if system.is_read_only() {
            return Err(ApiError::conflict(
                "this cluster takes no writes, and runs no work; ask the primary",
            ));
        }
        Ok(system)
    }

    async fn last_fork(&self) -> Result<Option<Fork>, ApiError> {
        self.host.keyspace(keyspaces::DEFAULT)?.barrier().await?;
        self.host.last_fork()
    }

    fn pending_scans(&self) -> Result<Vec<PendingScan>, ApiError> {
        let mut scans = Vec::new();
        for service in &self.services {
            scans.extend(service.pending_scans()?);
        }
        Ok(scans)
    }

    fn other_leader(&self, system: &Store) -> Option<NodeId> {
        system.leader().filter(|leader| *leader != self.host.member_id()).map(NodeId)
    }

    fn names(&self) -> Result<Vec<String>, ApiError> {
        let mut names = Vec::new();
        for service in &self.services {
            names.extend(service.in_doubt()?);
        }
        Ok(names)
    }

    fn find(&self, name: &str) -> Result<Option<(&dyn OpenWork, WorkInDoubt)>, ApiError> {
        for service in &self.services {
            if let Some(work) = service.describe(name)? {
                return Ok(Some((&**service, work)));
            }
        }
        Ok(None)
    }

    /// Counting reads the keys of all open work, so it becomes rare once nothing is in doubt, until the next fork.
    async fn keep_counting(self: Arc<Self>) {
        let mut settled = None::<(String, Instant)>;
        loop {
            tokio::time::sleep(COUNT_EVERY).await;
            let is_due = |fork: &Fork| {
                settled.as_ref().is_none_or(|(id, at)| *id != fork.id || at.elapsed() >= RECOUNT_EVERY)
            };
            let Some(fork) = self.fork_if_leading().filter(is_due) else {
                *lock(&self.condition) = None;
                continue;
            };
            let forks = self.clone();
            // It fails while the services take over.
            if let Ok((Ok(scans), Ok(names))) =
                serving::spawn_blocking(move || (forks.pending_scans(), forks.names())).await
            {
                *lock(&self.condition) = (!names.is_empty()).then(|| condition(&fork, &names));
                settled = (names.is_empty() && scans.is_empty()).then(|| (fork.id, Instant::now()));
            }
        }
    }

    fn fork_if_leading(&self) -> Option<Fork> {
        let system =
            self.host.system().ok().filter(|it| it.leading_epoch().is_some() && !it.is_read_only())?;
        system.fork().ok()?
    }
}

/// Every user may read a condition, so it names no work.
fn condition(fork: &Fork, names: &[String]) -> Condition {
    let (are, them) = if names.len() == 1 { ("is", "it") } else { ("are", "them") };
    let cause = format!(
        "{} {are} in doubt since the {}, and paused until you resume {them}",
        counted(names),
        fork.cause
    );
    Condition::warning("work_in_doubt", cause, "althing fork list").about("fork", "")
}

/// Such as "2 sagas and 1 topic".
fn counted(names: &[String]) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for name in names {
        let noun = match name.split('/').next().unwrap_or_default() {
            "dtm" => "saga",
            "tx" => "transaction",
            "acme" => "certificate renewal",
            other => other,
        };
        *counts.entry(noun).or_default() += 1;
    }
    let parts =
        counts.iter().map(|(noun, count)| format!("{count} {noun}{}", if *count == 1 { "" } else { "s" }));
    let listed = Vec::from_iter(parts).join(", ");
    listed.rsplit_once(", ").map_or_else(|| listed.clone(), |(first, last)| format!("{first} and {last}"))
}

impl Collector for Forks {
    /// The condition is exported with all others.
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        report.conditions.extend(lock(&self.condition).clone());
    }
}
