//! Tells operators and other members that a new cluster waits beside its backups, and takes the decision to begin anew.
//!
//! The wait itself, and what it stores, are in `member-process`.

use std::sync::Arc;
use std::time::Duration;

use api_types::decision::{BEGIN_ANEW_PATH, DecisionStatus, PATH};
use config::undecided::{Sighting, Undecided};
use etcd_machine::{AuthTable, Caller};
use futures_util::future::{BoxFuture, join_all};
use http::Request;
use report::escape::shell_word;
use rpc::{Codec, Method};
use service_kit::{ApiError, Identity, Route, json};
use serving::health::{Condition, Report};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Outcome, Schema, handler};
use tokio::sync::watch;

use crate::{Context, Setup};

/// Whether a member has seen backups; `None` if nothing is left to decide there. Release 0.8.0 declines it.
const HAS_SEEN_BACKUPS: Method<(), Option<bool>> =
    Method::new("decision.sighting", Codec::EMPTY, Codec::WIRE);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// What the other members say about the decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerSightings {
    /// One of them has seen backups.
    pub has_backups: bool,
    /// One of them serves clients, or is about to.
    pub is_decided: bool,
    /// Every one has answered.
    pub is_complete: bool,
}

struct Decision(Context);

impl Context {
    /// What this member has seen at the destination; `None` once nothing is left to decide.
    pub fn undecided(&self) -> &watch::Sender<Option<Undecided>> {
        &self.undecided
    }

    /// Asks the other members what they have seen there.
    pub fn peer_sightings(&self) -> BoxFuture<'_, PeerSightings> {
        Box::pin(async move {
            let mut members = Vec::from_iter(self.host.members().iter().map(|member| member.id));
            // The log names no member before the first election.
            if members.is_empty() {
                members.extend(self.keyspaces.config().cluster.members.iter().map(|member| member.id));
            }
            members.retain(|id| *id != self.keyspaces.default_store().id());
            let ask = |id| self.host.rpc().call(id, &HAS_SEEN_BACKUPS, &(), CALL_TIMEOUT);
            let answers = join_all(Vec::from_iter(members.into_iter().map(ask))).await;
            PeerSightings {
                has_backups: answers.iter().any(|answer| matches!(answer, Ok(Some(true)))),
                is_decided: answers.iter().any(|answer| matches!(answer, Ok(None))),
                is_complete: answers.iter().all(Result::is_ok),
            }
        })
    }

    /// Why this member waits for a decision, with the two commands that make it.
    pub fn awaited_decision(&self) -> Option<Condition> {
        let Undecided { destination, sighting } = self.undecided.borrow().clone()?;
        let destination = destination.map_or("DESTINATION".to_owned(), |it| shell_word(it).to_string());
        let key = if self.config.encryption.is_some() { " --encryption-key-file FILE" } else { "" };
        let commands = format!(
            "to restore: althing snapshot restore {destination}{key}; to begin anew, without the data: althing begin-anew"
        );
        let (found, advice) = match sighting {
            Sighting::Nothing => return None,
            Sighting::Backups => ("holds backups".to_owned(), commands),
            Sighting::Unreadable(cause) => (
                format!("may hold backups but cannot be read ({cause})"),
                format!("make it readable, and the cluster serves if it is empty; {commands}"),
            ),
        };
        let cause =
            format!("the cluster is new, and --backup-to {found}, so it serves no client until you decide");
        Some(Condition::critical("awaiting_decision", cause, advice))
    }

    /// Whether this process has started without its ports, to wait for the decision.
    pub(crate) fn waits_for_decision(&self) -> bool {
        self.config.undecided.as_ref().is_some_and(Undecided::must_wait)
    }
}

pub(crate) fn start(context: &Context, setup: &mut Setup) {
    // A member that prepares the cluster in another way does not serve yet, and must not say that it does.
    if context.config.undecided.is_some() || context.config.awaits.is_none() {
        let undecided = context.undecided.clone();
        context.host.serve_peers(&HAS_SEEN_BACKUPS, move |()| {
            std::future::ready(Ok(undecided.borrow().as_ref().map(|it| it.sighting == Sighting::Backups)))
        });
    }
    let describe = |id, summary| {
        Operation::new("member", id, summary).response(
            200,
            "Whether it waits.",
            Schema::of::<DecisionStatus>(),
        )
    };
    let show =
        describe("getDecision", "Show whether this member waits beside the backups of an earlier cluster");
    let begin = describe("beginAnew", "End that wait without a restore")
        .error(409, "The cluster holds a part of a restore.");
    let decision = Arc::new(Decision(context.clone()));
    let routes = vec![
        // Every refused client is told as much.
        Route::get(PATH, Access::Public, Some(show), handler(&decision, Decision::show)),
        Route::post(BEGIN_ANEW_PATH, Access::Root, Some(begin), handler(&decision, Decision::begin_anew)),
    ];
    setup.add(routes, decision);
}

impl Decision {
    async fn show(self: Arc<Self>, _: Identity, _: Request<Body>) -> Outcome {
        Ok(json::ok(&DecisionStatus { is_awaited: self.0.waits_for_decision() }))
    }

    async fn begin_anew(self: Arc<Self>, caller: Identity, _: Request<Body>) -> Outcome {
        let is_awaited = self.0.waits_for_decision();
        if is_awaited {
            let default = self.0.keyspaces.default_store();
            let timeout = keyspaces::request_timeout(self.0.config.election_timeout);
            default.read_barrier(timeout).await.map_err(ApiError::unavailable)?;
            let progress = default.reader().by(Caller::Server).role(AuthTable::RESTORE_ROLE);
            if progress.map_err(ApiError::unavailable)?.is_some() {
                return Err(ApiError::conflict(
                    "the cluster holds an unfinished restore: repeat that command, or empty the data directories of all members",
                ));
            }
            caller.audit("decided that the cluster begins anew, without its backups");
            self.0.undecided.send_replace(None);
        }
        Ok(json::ok(&DecisionStatus { is_awaited }))
    }
}

impl Collector for Decision {
    /// The condition is exported with all others.
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        report.conditions.extend(self.0.awaited_decision());
    }
}
