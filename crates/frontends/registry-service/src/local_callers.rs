//! How an agent learns the rights of a local client: it shows the client's credentials to a member.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use etcd_machine::Policy;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use service_kit::{ApiError, json};
use types::Wire;
use types::sync::lock;

use crate::feed::{BASE_PATH, MemberClient};

const CREDENTIAL_HEADERS: [&str; 3] = ["token", "authorization", "x-consul-token"];
const ANONYMOUS_HEADER: &str = "x-consul-token";
/// Short, so that a heartbeat still arrives in time while no member answers.
const TIMEOUT: Duration = Duration::from_secs(3);

const KNOWN_CALLERS_MAX: usize = 1024;

type Credentials = [Option<Vec<u8>>; CREDENTIAL_HEADERS.len()];
type Verdict = Result<Option<Arc<Policy>>, ApiError>;

/// The rights that a member last gave to each set of credentials. They apply to the agent's own node while no member answers.
#[derive(Default)]
pub(crate) struct KnownCallers(Mutex<HashMap<Credentials, Verdict>>);

impl KnownCallers {
    /// Records a member's verdict, or returns the last one if there is none. `is_authentication_on` is what the catalog's feed last said.
    pub fn or_last_known(
        &self,
        credentials: &HeaderMap,
        verdict: Verdict,
        is_authentication_on: Option<bool>,
    ) -> Verdict {
        let key = CREDENTIAL_HEADERS.map(|name| Some(credentials.get(name)?.as_bytes().to_vec()));
        let mut known = lock(&self.0);
        match &verdict {
            Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
                return match (is_authentication_on, known.get(&key)) {
                    (Some(false), None) => Ok(None),
                    // Only while authentication was off could an anonymous caller do everything.
                    (Some(true), Some(Ok(None))) if is_anonymous(credentials) => verdict,
                    (_, last) => last.cloned().unwrap_or(verdict),
                };
            }
            Err(_) => drop(known.remove(&key)),
            Ok(_) => {
                if known.len() >= KNOWN_CALLERS_MAX {
                    known.clear();
                }
                known.insert(key, verdict.clone());
            }
        }
        verdict
    }
}

/// The credentials that a request shows, as headers.
///
/// A request without any gets an empty token if the agent `has_login`. A member then judges it as anonymous, and not as the agent.
pub(crate) fn credentials<B>(request: &Request<B>, has_login: bool) -> Result<HeaderMap, ApiError> {
    let mut shown = HeaderMap::new();
    for name in CREDENTIAL_HEADERS {
        if let Some(value) = request.headers().get(name).filter(|value| !value.is_empty()) {
            shown.insert(name, value.clone());
        }
    }
    if let Some(token) = json::query(request, "token").filter(|token| !token.is_empty()) {
        shown.insert(
            "token",
            HeaderValue::from_str(&token).map_err(|_| ApiError::invalid("token: is malformed"))?,
        );
    }
    // A member takes a header that is not text for none, and would judge the agent's certificate instead.
    if shown.values().any(|value| value.to_str().is_err()) {
        return Err(ApiError::invalid("token: is malformed"));
    }
    if has_login && shown.is_empty() {
        shown.insert(ANONYMOUS_HEADER, HeaderValue::from_static(""));
    }
    Ok(shown)
}

fn is_anonymous(credentials: &HeaderMap) -> bool {
    credentials.values().all(HeaderValue::is_empty)
}

/// The member's side of `rights`.
pub(crate) fn encode(policy: &Policy) -> String {
    STANDARD.encode(policy.to_bytes())
}

/// The rules of the user with these credentials; `None` is all that the agent may do.
pub(crate) async fn policy(client: &dyn MemberClient, credentials: HeaderMap) -> Verdict {
    // The agent has no login either, so it has no rights to lend.
    if credentials.is_empty() {
        return Ok(None);
    }
    let refusal = match is_anonymous(&credentials) {
        true => "Permission denied: authentication is on, so send a token",
        false => "Permission denied: invalid or expired credentials",
    };
    let mut request =
        Request::get(format!("{BASE_PATH}rights")).body(Bytes::new()).map_err(ApiError::internal)?;
    *request.headers_mut() = credentials;
    let response = tokio::time::timeout(TIMEOUT, client.send(request)).await;
    let response = response.map_err(|_| ApiError::unavailable("no member checked the token in time"))??;
    match response.status() {
        StatusCode::OK => {
            let encoded: Option<String> =
                serde_json::from_slice(response.body()).map_err(ApiError::internal)?;
            let decode = |text| Policy::from_bytes(STANDARD.decode(text).ok()?.into()).ok().map(Arc::new);
            encoded
                .map(|text| {
                    decode(text).ok_or_else(|| {
                        ApiError::internal("cannot read the caller's rights: upgrade this agent")
                    })
                })
                .transpose()
        }
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(ApiError::unauthenticated(refusal)),
        status => {
            Err(ApiError::unavailable(format_args!("a member answered the check of the token with {status}")))
        }
    }
}
