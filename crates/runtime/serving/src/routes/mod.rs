//! The route table: every HTTP route of a port, with its access rule and its OpenAPI description.
//!
//! ```text
//!   request ──▶ axum picks the Route ──▶ its Interceptors, if any ──▶ Login checks its Access ──▶ handler(caller, request)
//! ```
//!
//! Invariants:
//! - AccessFirst  No handler runs before the [`Login`] has granted its route's [`Access`], which has no default.
//! - AccessHolds  The answer to a `GET`, and each part of a streamed one, is sent only while the caller still has that access.
//! - OrderFree    The order of routes does not matter: the most specific one answers, and two that clash are an error.
//!
//! The type parameter `C` is the caller that the port's login hands to handlers.

mod access;
mod failures;
mod openapi;
mod operation;
mod pattern;
mod recording;
mod revocation;
mod route;
mod simplify;
mod table;
#[cfg(test)]
mod tests;

pub use access::{Access, Login, NoLogin, Observer};
pub use openapi::{OPENAPI_PATH, with_openapi};
pub use operation::{Operation, Schema};
pub use pattern::path_parameter;
pub use recording::{Recording, RouteMeters, answer_recorded};
pub use revocation::Recheck;
pub use route::{
    Handler, Intercepted, Interceptor, KeyspacesInBody, Methods, Outcome, Pending, Rewrite, Route, handler,
    without_extra_slashes,
};
pub use table::{RouteError, RouteTable};
