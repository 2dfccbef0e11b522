//! HTTP for front-ends: the server for one connection, JSON bodies and errors, and the checks that come before routing.

mod allow_list;
mod authority_io;
mod backlog;
mod body;
mod client;
mod cors;
mod cross_site;
mod error;
mod guarded_io;
mod half_close;
mod handshake;
pub mod json;
mod merging_io;
mod server;

use http::Request;

pub use allow_list::AllowList;
pub use backlog::RequestBody;
pub use body::{Body, ResponseBody, from_network, full_body, text_response};
pub use client::Http1Client;
pub use cors::{Cors, Rejection};
pub use cross_site::SiteGuard;
pub use error::ApiError;
pub(crate) use error::ErrorBody;
pub(crate) use handshake::hold_handshake;
pub(crate) use server::serve_until;
pub use server::{Keepalive, Responder, Settings, refusal, responder, serve};

/// The values of a query parameter, not percent-decoded. A parameter without `=` has the empty value.
pub fn query_values<'r, B>(request: &'r Request<B>, name: &'r str) -> impl Iterator<Item = &'r str> {
    let query = request.uri().query().unwrap_or_default();
    query.split('&').filter_map(move |parameter| match parameter.split_once('=') {
        Some((found, value)) => (found == name).then_some(value),
        None => (parameter == name).then_some(""),
    })
}
