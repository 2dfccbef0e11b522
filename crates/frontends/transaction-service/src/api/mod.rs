//! Routes a request on the leader.

mod enlist;
pub mod failover;
mod fingerprint;
mod inspect;
mod join;
mod keyspaces;
pub mod message;
pub mod openapi;
mod outbox;
mod own_id;
mod resources;
mod subscriptions;
mod transactions;
mod view;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Need;
use http::StatusCode;
use service_kit::ApiError;
use service_kit::work::{WorkFilter, WorkListing};
use transaction_contract::panics;

pub use self::inspect::may_see;
pub use self::keyspaces::named_keyspaces;
use self::message::{Call, Reply, unknown_outcome};
use crate::limits::TIMEOUT_MAX;
use crate::term::Term;

/// The longest that the leader keeps a request waiting.
pub const ANSWER_TIMEOUT: Duration = TIMEOUT_MAX.saturating_add(Duration::from_secs(15));

pub async fn answer(term: &Arc<Term>, call: &Call) -> Reply {
    let failed = || unknown_outcome("the coordinator has failed, and starts again");
    let handler = pin!(route(term, call));
    let result = tokio::select! {
        biased;
        handled = panics::catch_broken_invariant(handler) => handled.unwrap_or_else(|_| {
            term.panicked.notify_one();
            Err(failed())
        }),
        // A request that may have caused the failure is not passed to the next epoch.
        () = term.ended() => if term.has_failed() { Err(failed()) } else { Ok(Reply::leader_lost()) },
        () = tokio::time::sleep(ANSWER_TIMEOUT) => Err(unknown_outcome("the decision cannot be written")),
    };
    result.unwrap_or_else(Reply::from)
}

/// Whether a request would begin a transaction.
pub fn begins_transaction(call: &Call) -> bool {
    call.head.method == "POST"
        && matches!(call.head.path.trim_end_matches('/'), "transactions" | "transactions/begin")
}

async fn route(term: &Arc<Term>, call: &Call) -> Result<Reply, ApiError> {
    let identity = &term.host.users().identity(call.caller());
    identity.require(&[Need::User])?;
    let segments: Vec<&str> = call.head.path.trim_end_matches('/').split('/').collect();
    match (call.head.method.as_str(), &segments[..]) {
        ("POST", ["transactions"]) => {
            let ticket = term.intake.enter().await;
            ticket.finish(transactions::run(term, identity, call).await)
        }
        ("POST", ["transactions", "begin"]) => {
            let ticket = term.intake.enter().await;
            ticket.finish(transactions::begin(term, identity, call).await)
        }
        ("POST", ["transactions", id, "operations"]) => transactions::execute(term, identity, id, call).await,
        ("POST", ["transactions", id, "enlist"]) => transactions::enlist(term, identity, id, call).await,
        ("POST", ["transactions", id, "commit"]) => transactions::commit(term, identity, id, call).await,
        ("POST", ["transactions", id, "abort"]) => transactions::abort(term, identity, id, call).await,
        ("POST", ["transactions", id, "share"]) => join::share(term, identity, id, call).await,
        ("POST", ["transactions", id, "finish"]) => join::finish(term, id, call).await,
        ("POST", ["transactions", id, "resolve"]) => inspect::resolve(term, identity, id, call).await,
        ("GET", ["transactions"]) => inspect::list(term, identity, call),
        ("GET", ["transactions", id]) => inspect::show(term, identity, id).await,
        ("GET", ["work", "transactions"]) => open_work(term, call, crate::work::list(term, identity)?).await,
        ("GET", ["work", "deliveries"]) => {
            open_work(term, call, transaction_outbox::work::list(&term.outbox, identity)?).await
        }
        ("GET", ["outbox"]) => outbox::list(term, identity),
        ("GET", ["outbox", "messages"]) => outbox::show(term, identity, call).await,
        ("POST", ["outbox", "discard"]) => outbox::discard(term, identity, call).await,
        (_, ["subscriptions", path @ ..]) => Box::pin(subscriptions::route(term, identity, path, call)).await,
        ("POST", ["resources"]) => resources::add(term, identity, call).await,
        ("GET", ["resources"]) => resources::list(term, identity),
        ("DELETE", ["resources", name]) => resources::remove(term, identity, name, call).await,
        ("POST", ["resources", name, "grant"]) => resources::set_role(term, identity, name, call, true).await,
        ("POST", ["resources", name, "revoke"]) => {
            resources::set_role(term, identity, name, call, false).await
        }
        (
            method,
            [_]
            | [_, _]
            | [
                "transactions",
                _,
                "operations" | "enlist" | "share" | "finish" | "commit" | "abort" | "resolve",
            ]
            | ["resources", _, "grant" | "revoke"],
        ) => {
            let message = format!("this path does not take {method}");
            Err(ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message))
        }
        _ => Err(ApiError::not_found("there is no such path")),
    }
}

/// A deposed leader would lack its successor's work.
async fn open_work(term: &Term, call: &Call, listing: WorkListing) -> Result<Reply, ApiError> {
    term.confirm_leading().await?;
    let filter =
        WorkFilter { name: call.parameter("name"), prefix: call.parameter("prefix").unwrap_or_default() };
    Ok(Reply::ok(&filter.apply(listing)))
}
