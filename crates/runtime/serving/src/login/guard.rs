//! The question that the client port asks before a request reaches a keyspace that has ports of its own.

use std::fmt::Debug;

use http::{Extensions, HeaderMap};

use crate::http::ApiError;
use crate::routes::Pending;

/// What a request does with a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It reads or writes keys.
    Use,
    /// It downloads the keyspace, for a backup or a mirror.
    Save,
    /// It loads, changes or deletes the keyspace as a whole.
    Manage,
}

/// Keeps a keyspace from the callers whom its own ports would refuse. Roles are checked elsewhere.
pub trait KeyspaceGuard: Debug + Send + Sync + 'static {
    /// Checks a request for `keyspace`.
    fn check<'a>(
        &'a self,
        keyspace: &'a str,
        purpose: Purpose,
        headers: &'a HeaderMap,
        extensions: &'a Extensions,
    ) -> Pending<'a, Result<(), ApiError>>;

    /// Checks a change of the users or the members. A new login or a new replica would open every keyspace.
    fn check_cluster_change<'a>(&'a self, extensions: &'a Extensions) -> Pending<'a, Result<(), ApiError>>;
}
