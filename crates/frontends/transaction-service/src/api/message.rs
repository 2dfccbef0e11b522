//! Requests and responses in a form that a follower can pass to the leader and back.

use bytes::{Buf, Bytes};
use etcd_machine::Caller;
use http::{HeaderValue, Response, StatusCode, header};
use rpc::{Codec, Method};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, json};
use serving::http::{Body, full_body};

use crate::rows;

/// Passes a request to the leader. A member that does not lead declines it.
pub const FORWARD: Method<Call, Reply> = Method::new(
    "transactions",
    Codec { encode: Call::encode, decode: Call::decode },
    Codec { encode: Reply::encode, decode: Reply::decode },
);

/// A request whose sender has been identified.
#[derive(Clone)]
pub struct Call {
    pub head: Head,
    pub body: Bytes,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Head {
    pub method: String,
    /// After `/althing/v1/`.
    pub path: String,
    pub query: String,
    /// The name, and the auth revision of the login.
    pub user: Option<(String, u64)>,
    /// The request's span at the member that received it.
    pub trace: Option<trace_spans::Context>,
}

impl Call {
    /// A line of JSON, then the body.
    fn encode(&self) -> Bytes {
        [&rows::encode(&self.head)[..], b"\n", &self.body].concat().into()
    }

    fn decode(bytes: Bytes) -> Option<Call> {
        let end = bytes.iter().position(|byte| *byte == b'\n')?;
        Some(Call { head: serde_json::from_slice(&bytes[..end]).ok()?, body: bytes.slice(end + 1..) })
    }

    pub fn caller(&self) -> Caller {
        match &self.head.user {
            Some((name, revision)) => Caller::User { name: name.as_str().into(), revision: *revision },
            None => Caller::Nobody,
        }
    }

    pub async fn json<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        json::read(full_body(self.body.clone())).await
    }

    pub fn parameter(&self, name: &str) -> Option<String> {
        let mut pairs = url::form_urlencoded::parse(self.head.query.as_bytes());
        pairs.find(|(found, _)| found == name).map(|(_, value)| value.into_owned())
    }

    pub fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.parameter(name).as_deref() {
            None | Some("false") => Ok(false),
            Some("" | "true") => Ok(true),
            Some(_) => Err(ApiError::invalid(format_args!("the parameter {name} must be true or false"))),
        }
    }
}

/// A JSON response.
pub struct Reply {
    status: StatusCode,
    body: Bytes,
}

impl Reply {
    pub fn new(status: StatusCode, value: &impl Serialize) -> Reply {
        let mut body = serde_json::to_vec(value).expect("responses have only text keys");
        body.push(b'\n');
        Reply { status, body: body.into() }
    }

    pub fn ok(value: &impl Serialize) -> Reply {
        Reply::new(StatusCode::OK, value)
    }

    /// The leader took the request, and was lost before it answered.
    pub fn leader_lost() -> Reply {
        unknown_outcome("the leader changed or did not answer").into()
    }

    pub fn is_leader_lost(&self) -> bool {
        self.status == StatusCode::GATEWAY_TIMEOUT && self.body == Reply::leader_lost().body
    }

    pub fn status(&self) -> StatusCode {
        self.status
    }

    /// The status in two bytes, then the body.
    fn encode(&self) -> Bytes {
        [&self.status.as_u16().to_be_bytes()[..], &self.body].concat().into()
    }

    fn decode(mut bytes: Bytes) -> Option<Reply> {
        Some(Reply { status: StatusCode::from_u16(bytes.try_get_u16().ok()?).ok()?, body: bytes })
    }

    pub fn into_response(self) -> Response<Body> {
        let mut response = Response::new(full_body(self.body));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}

impl From<ApiError> for Reply {
    fn from(error: ApiError) -> Reply {
        Reply::new(error.status, &serde_json::json!({ "error": error.code, "message": error.message }))
    }
}

/// 504: the request may have had its effect.
pub fn unknown_outcome(cause: &str) -> ApiError {
    let message = format!("the outcome is unknown: {cause}; repeat the request with the same id");
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", message)
}
