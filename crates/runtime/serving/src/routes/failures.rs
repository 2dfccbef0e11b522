//! Which answers of a route are failures.

use http::{Method, StatusCode};

use crate::failures::Reason;

/// `code` is that of an [`ApiError`](crate::http::ApiError). Refused logins and rights are counted where they are checked.
pub(super) fn reason(method: &Method, status: StatusCode, code: Option<&'static str>) -> Option<Reason> {
    let error = code.or(status.canonical_reason()).unwrap_or("an unknown status");
    Some(match status.as_u16() {
        500.. => Reason::outage(error),
        400 | 405 | 413 | 415 | 422 => Reason::mistake(error),
        429 => {
            Reason::rejection(error, "a limit is reached: look for work that piles up, or a client in a loop")
        }
        410 => {
            Reason::rejection(error, "clients renew too late: look for pauses in them, or raise their TTL")
                .usual_below(25)
        }
        404 if matches!(*method, Method::PUT | Method::POST) => {
            Reason::rejection(error, "clients use something that was deleted or has expired").usual_below(50)
        }
        409 if matches!(code, Some("aborted" | "deadlock")) => {
            Reason::rejection(error, "althing tx list and the application's log say why").usual_below(90)
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_miss_or_a_held_lock_is_no_failure_and_a_heartbeat_for_a_lost_check_is_one() {
        assert_eq!(reason(&Method::GET, StatusCode::NOT_FOUND, None), None);
        assert_eq!(reason(&Method::POST, StatusCode::CONFLICT, Some("busy")), None);
        assert_eq!(reason(&Method::PUT, StatusCode::NOT_FOUND, None).unwrap().error, "Not Found");
    }
}
