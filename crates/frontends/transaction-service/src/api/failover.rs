//! What a member asks the next leader when the last one was lost with a request, so that the client still gets an outcome.

use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use serde::Deserialize;

use super::message::{Call, Head};

/// Allows for an election and a takeover on slow disks.
const WINDOW_MAX: Duration = Duration::from_secs(15);

/// A request that cannot repeat the effect of the lost one.
pub struct FollowUp {
    pub call: Call,
    /// The answers that also hold for the lost request. Any other, such as "nothing has run", would be a false claim about it.
    pub conclusive: &'static [StatusCode],
}

#[derive(Deserialize)]
struct OwnId {
    id: Option<String>,
}

/// How long after its arrival a request may be followed up. It is well within [`kept_for`].
pub fn window(retention: Duration) -> Duration {
    WINDOW_MAX.min(retention / 2)
}

/// The elapsed time for which a finished record stays whatever the wall clock says. Without the record, a follow-up would run again.
pub fn kept_for(retention: Duration) -> Duration {
    2 * window(retention)
}

/// `None` if the next leader cannot tell what became of `call`.
pub fn follow_up(call: &Call) -> Option<FollowUp> {
    let repeat = |conclusive| Some(FollowUp { call: call.clone(), conclusive });
    let segments: Vec<&str> = call.head.path.trim_end_matches('/').split('/').collect();
    match (call.head.method.as_str(), &segments[..]) {
        ("GET", _) | ("POST", ["transactions", "begin"] | ["transactions", _, "commit" | "abort"]) => {
            repeat(&[StatusCode::OK, StatusCode::CONFLICT, StatusCode::NOT_FOUND, StatusCode::GONE])
        }
        ("POST", ["transactions"])
            if matches!(serde_json::from_slice(&call.body), Ok(OwnId { id: Some(_) })) =>
        {
            repeat(&[StatusCode::OK, StatusCode::CONFLICT])
        }
        // If only the link has failed, the transaction goes on, and the step must not run twice.
        ("POST", ["transactions", id, "operations" | "enlist" | "share"]) => {
            let head = Head {
                method: "GET".to_owned(),
                path: format!("transactions/{id}"),
                query: String::new(),
                ..call.head.clone()
            };
            Some(FollowUp { call: Call { head, body: Bytes::new() }, conclusive: &[StatusCode::NOT_FOUND] })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_repeated_that_could_take_effect_twice() {
        for (path, body, expected) in [
            ("transactions", r#"{"id":"a","operations":[]}"#, Some("POST transactions")),
            ("transactions", r#"{"id":null,"operations":[]}"#, None),
            ("transactions", r#"{"operations":[]}"#, None),
            ("transactions/a/commit", "", Some("POST transactions/a/commit")),
            ("transactions/a/operations", "", Some("GET transactions/a")),
            ("outbox/discard", "", None),
        ] {
            let head = Head {
                method: "POST".into(),
                path: path.into(),
                query: String::new(),
                user: None,
                trace: None,
            };
            let next = follow_up(&Call { head, body: body.into() }).map(|it| it.call.head);
            assert_eq!(
                next.map(|it| format!("{} {}", it.method, it.path)).as_deref(),
                expected,
                "{path} {body}"
            );
        }
    }
}
