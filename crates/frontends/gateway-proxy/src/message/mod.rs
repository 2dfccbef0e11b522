//! The rules of HTTP that concern one message: its target, its headers, its body and the gateway's own answers.

mod connection_login;
mod headers;
mod ids;
mod refusal;
mod request_body;
mod spelling;
mod target;

pub(crate) use connection_login::{has_connection_challenge, has_connection_login, names_connection_scheme};
pub(crate) use headers::{
    Peer, Unmodified, WEBSOCKET, add_forwarding, asks_to_close, cookies, credentials, elements, essence, has,
    host, is_event_stream, is_grpc, is_stream, media_type, offered_upgrade, prepare_request,
    prepare_response, prepare_transparently, remove_every_spelling, request_key,
};
pub(crate) use ids::Ids;
pub(crate) use refusal::Refusal;
pub(crate) use request_body::{RequestBody, SentBody, Upload};
pub(crate) use spelling::Spellings;
pub(crate) use target::{BAD_HOST, Target};
