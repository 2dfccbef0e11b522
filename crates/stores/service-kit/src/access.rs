//! Checks the access rules of the route table against the cluster's users.

use http::request::Parts;
use http::{StatusCode, header};
use kv::{Caller, Need};
use serving::Peer;
use serving::http::ApiError;
use serving::routes::{Access, Login, Pending};

use crate::users::{Identity, Users};

impl Login<Identity> for Users {
    fn admit<'a>(&'a self, access: Access, request: &'a Parts) -> Pending<'a, Result<Identity, ApiError>> {
        Box::pin(async move {
            let (headers, peer) = (&request.headers, request.extensions.get::<Peer>());
            let has_credentials = headers.contains_key(header::AUTHORIZATION)
                || peer.is_some_and(|it| it.common_name.is_some());
            let identity = match access {
                Access::Public => self.identity(Caller::Nobody),
                Access::Optional if self.is_enabled() && !has_credentials => self.identity(Caller::Nobody),
                Access::LocalUser | Access::LocalRoot => self.local().identify(headers, peer).await?,
                _ => self.identify(headers, peer).await?,
            };
            authorize(&identity, access).map(|()| identity)
        })
    }
}

fn authorize(identity: &Identity, access: Access) -> Result<(), ApiError> {
    let require_key = |need, verb: &str, key: &str| {
        identity.require(&[need]).map_err(|error| match error.status {
            StatusCode::FORBIDDEN => {
                ApiError::denied(format_args!("this needs the right to {verb} the key {key}"))
            }
            _ => error,
        })
    };
    match access {
        Access::Public | Access::Optional | Access::User | Access::LocalUser => Ok(()),
        Access::Role(role) => identity.require(&[Need::HaveRole(role)]).map_err(|error| ApiError {
            message: format!("{error}: this API needs the role {role:?}"),
            ..error
        }),
        Access::Read(key) => require_key(Need::Read(key.as_bytes(), b""), "read", key),
        Access::Write(key) => require_key(Need::Write(key.as_bytes(), b""), "write", key),
        Access::Root | Access::LocalRoot => identity.require(&[Need::Root]),
    }
}
