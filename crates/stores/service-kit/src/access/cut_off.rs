//! Which HTTP requests a member still answers once its logins have lapsed (`accounts::contact`).

use etcd_machine::ROOT;
use http::request::Parts;

use crate::users::Identity;

/// The routes below `/althing/v1/` that `doctor`, `status` and the dashboard's first page need. They show no data of a keyspace.
const DIAGNOSTICS: [&str; 10] = [
    "archive",
    "dashboard/cluster",
    "dashboard/history",
    "doctor",
    "gossip/members",
    "keyspaces",
    "mirror",
    "placement",
    "status",
    "upgrade",
];

/// These are sent with `POST` or `DELETE`, and change no data either.
const TESTS_AND_LOGOUT: [&str; 3] = ["commit-test", "peer-test", SESSION];

/// Where the dashboard logs in and out.
pub(super) const SESSION: &str = "dashboard/session";

/// The part of a path after `/althing/v1/`; empty for any other API.
pub(super) fn own_api(request: &Parts) -> &str {
    request.uri.path().strip_prefix("/althing/v1/").unwrap_or_default()
}

/// Whether the request is answered however long this member has had no quorum.
pub(super) fn is_exempt(identity: &Identity, request: &Parts) -> bool {
    let (path, is_read) = (own_api(request), request.method.is_safe());
    if identity.name() == Some(ROOT) {
        // Of root's writes, only these need no quorum, and would last after the partition.
        return is_read || !path.starts_with("eventual/");
    }
    TESTS_AND_LOGOUT.contains(&path) || (is_read && DIAGNOSTICS.contains(&path))
}
