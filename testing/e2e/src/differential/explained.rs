//! Which row of `docs/services/etcd.md` explains a difference.

use super::answer::Answer;
use super::generate::Request;

/// The row, if there is one for this request and these answers. Only requests that neither server carried out can be explained: after
/// any other the two would hold different keys.
pub fn row(request: &Request, theirs: &Answer, ours: &Answer) -> Option<&'static str> {
    let is = |answer: &Answer, text: &str| answer.text.contains(text);
    match request.path {
        _ if request.user.is_some()
            && is(ours, "too many requests")
            && is(theirs, "authentication failed") =>
        {
            Some("D36")
        }
        _ if is(ours, "authentication failed") && is(theirs, "for no password user") => Some("D37"),
        // Both refuse it, and look at different things first.
        _ if is(ours, "user name is empty") && !theirs.text.is_empty() => Some("D41"),
        "watch" if is_refused_watcher(theirs) && is_refused_watcher(ours) => Some("D39"),
        "watch" if is_refused_watcher(ours) && request.body["create_request"]["range_end"] == "AA==" => {
            Some("D43")
        }
        "watch" if is_refused_watcher(ours) && request.body["create_request"]["start_revision"] == -1 => {
            Some("D82")
        }
        "auth/role/get" if request.body["role"] == "root" => Some("D40"),
        "kv/txn" if is(ours, "user name is empty") && !request.body.to_string().contains("request_") => {
            Some("D31")
        }
        "kv/range"
            if is(theirs, "permission denied")
                && (ours.is_empty_range() || is(ours, "required revision")) =>
        {
            Some("D44")
        }
        "auth/status" if theirs.text != ours.text => Some("D33"),
        "lease/grant"
        | "lease/revoke"
        | "lease/timetolive"
        | "lease/leases"
        | "lease/keepalive"
        | "cluster/member/list"
        | "maintenance/alarm"
        | "maintenance/status"
            if is(ours, "user name is empty")
                || is(ours, "invalid auth token")
                || is(ours, "permission denied") =>
        {
            Some("D31")
        }
        _ => None,
    }
}

fn is_refused_watcher(answer: &Answer) -> bool {
    answer.messages.first().is_some_and(|told| told["cancel_reason"].is_string())
}
