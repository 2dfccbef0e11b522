//! How a transaction ended.

use serde::Deserialize;
use serde_json::{Value, json};

use crate::background::shielded;
use crate::client::Client;
use crate::error::{AbortKind, Error, Result};
use crate::request::{AbortReason, Failure, Refusal, Request, escape};

/// How a transaction ended, from [`Client::resolve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All of it takes effect.
    Committed,
    /// None of it does.
    Aborted,
    /// It aborted or never began, unless it is another user's, or the id is your own and older than the cluster's `--id-retention`.
    NotFound,
}

impl Client {
    /// Tells how a transaction ended whose commit was cancelled or got no answer.
    ///
    /// **A transaction that is still undecided is aborted**, so that a delayed commit cannot change the answer.
    ///
    /// ```no_run
    /// # async fn example(client: althing_client::Client, tx: althing_client::Transaction) -> althing_client::Result<()> {
    /// use althing_client::{Error, Outcome};
    ///
    /// let is_placed = match tx.commit().await {
    ///     Ok(_) => true,
    ///     Err(Error::OutcomeUnknown { id, .. }) => client.resolve(&id).await? == Outcome::Committed,
    ///     Err(error) => return Err(error),
    /// };
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the cluster still does not tell, so ask again later.
    /// [`Error::OutcomeForgotten`] if the id is too old to tell.
    /// [`Error::Invalid`] for a malformed id, or [`Error::HeuristicDamage`].
    pub async fn resolve(&self, id: &str) -> Result<Outcome> {
        match shielded(settle(self.clone(), id.to_owned())).await {
            Ok(summary) => summary.outcome(),
            Err(Failure::Refused(refusal)) if is_not_found(id, &refusal) => Ok(Outcome::NotFound),
            Err(Failure::Refused(refusal)) if refusal.code == "forgotten" => {
                Err(Error::OutcomeForgotten { id: id.to_owned() })
            }
            Err(Failure::Refused(refusal)) if refusal.code == "invalid" => {
                Err(Error::invalid("transaction id", refusal.message))
            }
            Err(Failure::Unanswered(error @ Error::Invalid { .. })) => Err(error),
            Err(failure) => Err(Error::unknown(id, Error::from(failure))),
        }
    }
}

async fn settle(client: Client, id: String) -> Result<Summary, Failure> {
    match client.call(&step(&id, "abort", &json!({}))).await {
        Err(Failure::Refused(Refusal { status: 409, .. })) => {
            client.call(&Request::get(&format!("transactions/{}", escape(&id)))).await
        }
        other => other,
    }
}

/// What the cluster tells of a transaction.
#[derive(Deserialize)]
pub(super) struct Summary {
    pub id: String,
    pub finished: bool,
    state: String,
    heuristic: bool,
}

impl Summary {
    pub fn outcome(&self) -> Result<Outcome> {
        match self.state.as_str() {
            "committed" | "aborted" if self.heuristic => Err(Error::HeuristicDamage { id: self.id.clone() }),
            "committed" => Ok(Outcome::Committed),
            "aborted" => Ok(Outcome::Aborted),
            state => Err(Error::unknown(&self.id, format!("its state is {state}"))),
        }
    }
}

pub(super) fn step(id: &str, step: &str, body: &Value) -> Request {
    Request::post(&format!("transactions/{}/{step}", escape(id)), body)
}

/// The error for a failure that tells how the transaction ended.
pub(super) fn ending(id: &str, failure: &Failure) -> Option<Error> {
    let Failure::Refused(refusal) = failure else { return None };
    let kind = match (refusal.code.as_str(), &refusal.reason) {
        ("heuristic", _) => return Some(Error::HeuristicDamage { id: id.to_owned() }),
        (code, _) if code == "already_committed" || refusal.result_lost => {
            let result = refusal.result.as_ref().and_then(|it| it.get("value")).cloned().map(Box::new);
            return Some(Error::AlreadyCommitted { id: id.to_owned(), result });
        }
        ("aborted", Some(AbortReason { lost_lock: Some(name), .. })) => {
            return Some(Error::LockLost { name: name.clone() });
        }
        ("aborted", reason) => reason.as_ref().map_or(AbortKind::Rejected, |it| it.kind),
        // A new leader does not know the transactions that were undecided.
        _ if is_not_found(id, refusal) => AbortKind::Unavailable,
        _ => return None,
    };
    Some(Error::aborted(id, kind, refusal.message.as_str()))
}

/// The API has the same code for an unknown resource, keyspace or topic, so only the message tells them apart.
fn is_not_found(id: &str, refusal: &Refusal) -> bool {
    refusal.code == "not_found" && refusal.message.contains(&format!("transaction {id}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_about_the_transaction_ends_it() {
        let ending =
            |status, body: &str| ending("tx.1", &Failure::Refused(Refusal::parse(status, body.as_bytes())));
        assert!(
            ending(404, r#"{"error": "not_found", "message": "there is no transaction tx.1"}"#)
                .unwrap()
                .is_retryable()
        );
        assert!(ending(404, r#"{"error": "not_found", "message": "there is no keyspace system"}"#).is_none());
        assert!(ending(404, "a proxy has no route to transaction tx.1").is_none());
        assert!(matches!(
            ending(409, r#"{"error": "heuristic", "message": ""}"#),
            Some(Error::HeuristicDamage { .. })
        ));
        assert!(matches!(
            ending(504, r#"{"error": "unknown_outcome", "message": "", "result_lost": true}"#),
            Some(Error::AlreadyCommitted { result: None, .. })
        ));
        let of_a_later_release =
            ending(409, r#"{"error": "aborted", "message": "", "reason": {"kind": "new"}}"#);
        assert!(matches!(of_a_later_release, Some(Error::Aborted { kind: AbortKind::Rejected, .. })));
    }
}
