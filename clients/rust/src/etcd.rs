//! Requests to etcd's JSON routes, which take the keyspace in a header, and a token in place of a password.

use std::sync::{Mutex, MutexGuard, PoisonError};

use base64::prelude::{BASE64_STANDARD, Engine};
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderValue};
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::request::{Refusal, Request};

#[derive(Clone, Serialize)]
pub(crate) struct Login {
    pub name: String,
    pub password: String,
}

pub(crate) struct EtcdSession {
    keyspace: HeaderValue,
    login: Option<Login>,
    token: Mutex<Option<HeaderValue>>,
}

#[derive(Deserialize)]
pub(crate) struct LoggedIn {
    token: String,
}

#[derive(Deserialize)]
pub(crate) struct Pair {
    #[serde(default, deserialize_with = "text")]
    pub value: String,
    #[serde(deserialize_with = "number")]
    pub create_revision: u64,
}

impl EtcdSession {
    pub fn new(keyspace: &str, login: Option<Login>) -> Result<EtcdSession> {
        let keyspace = keyspace.parse().map_err(|it| Error::invalid("keyspace", it))?;
        Ok(EtcdSession { keyspace, login, token: Mutex::new(None) })
    }

    pub fn request(&self, path: &str, body: &Value) -> Request {
        let mut request = Request::new(Method::POST, format!("/v3/{path}"), Some(body));
        request.headers.insert("althing-keyspace", self.keyspace.clone());
        request.headers.extend(self.token().clone().map(|token| (AUTHORIZATION, token)));
        request
    }

    /// The request for a new token, if that may cure the refusal. A token from before a change of permissions can get a 400.
    pub fn login_after(&self, refusal: &Refusal) -> Option<Request> {
        let may_cure = refusal.status == 401 || (refusal.status == 400 && self.token().is_some());
        self.login.as_ref().filter(|_| may_cure).map(|login| self.request("auth/authenticate", &json!(login)))
    }

    pub fn keep_token(&self, answer: LoggedIn) -> Result<()> {
        let mut token = HeaderValue::try_from(answer.token).map_err(|it| Error::invalid("token", it))?;
        token.set_sensitive(true);
        *self.token() = Some(token);
        Ok(())
    }

    fn token(&self) -> MutexGuard<'_, Option<HeaderValue>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// These routes write 64-bit numbers as strings.
pub(crate) fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
}

/// These routes write values in Base64. Invalid UTF-8 is replaced.
fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let bytes = BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(de::Error::custom)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
