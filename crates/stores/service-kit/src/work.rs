//! How a service adds to the listing of open work.
//!
//! Each service answers at a path of its own below [`PATH`], and the member combines the answers. So a part reaches the keyspace's
//! hosts or the leader as the service's other requests do. A part leaves out what the caller may not see, and denies nothing: a
//! denial would count towards intrusion detection.

pub use api_types::work::{
    LISTED_MAX, PATH, Work, WorkAction, WorkCounts, WorkKind, WorkListing, WorkState, WorkVerb,
};
use http::Request;
use serving::http::{Body, json};
use serving::routes::{Access, Handler};

use crate::{ApiError, Identity, Route};

/// One service's part of the listing.
#[derive(Clone, Copy, Debug)]
pub struct WorkSource {
    /// The last segment of its path.
    pub name: &'static str,
    /// What it lists.
    pub kind: WorkKind,
    /// It is asked once for each keyspace of this data model. Without one, its work is in `system`.
    pub model: Option<&'static str>,
}

/// The work that a request asks for.
#[derive(Clone, Debug, Default)]
pub struct WorkFilter {
    /// Only the work with this name.
    pub name: Option<String>,
    /// Only work whose id starts with this.
    pub prefix: String,
}

impl WorkSource {
    /// The route at which `handler` answers with a [`WorkListing`].
    pub fn route(&self, handler: Handler<Identity>) -> Route {
        Route::get(&format!("{PATH}/{}", self.name), Access::User, None, handler)
    }
}

impl WorkFilter {
    /// Reads a request's query.
    pub fn of(request: &Request<Body>) -> WorkFilter {
        WorkFilter {
            name: json::query(request, "name"),
            prefix: json::query(request, "prefix").unwrap_or_default(),
        }
    }

    /// Drops the work that was not asked for, and then all but the most urgent.
    pub fn apply(&self, mut listing: WorkListing) -> WorkListing {
        listing.work.retain(|work| {
            work.id.starts_with(&self.prefix) && self.name.as_ref().is_none_or(|name| *name == work.name)
        });
        listing.keep_most_urgent();
        listing
    }
}

/// The id of the last fork of `system`, for work that it holds.
///
/// # Errors
/// Its row is unreadable, or from before cluster version 5.
pub fn fork_id(system: &crate::Store) -> Result<String, ApiError> {
    system
        .fork()?
        .map(|fork| fork.id)
        .ok_or_else(|| ApiError::internal("work is held, and no fork is recorded"))
}
