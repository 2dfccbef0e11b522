//! Serves `/althing/v1/tokens` and `/althing/v1/passwords`, to the role `root`.

use std::sync::Arc;

use api_types::credentials::{
    DISCARD_PATH, DiscardOldPassword, NewToken, REVOKE_PATH, ROTATE_PATH, RotatePassword, TOKENS_PATH,
    TokenInfo, TokenList, TokenName,
};
use etcd_machine::{AuthChange, AuthError, Command, CredentialChange, CredentialError, KvError, Secret};
use forwarding::Forwarder;
use http::{HeaderValue, Request, StatusCode, header};
use keyspaces::Keyspaces;
use service_kit::{ApiError, DEFAULT, Host, Identity, Route, StoreError, json};
use serving::http::Body;
use serving::login::lasting;
use serving::routes::{Access, Operation, Outcome, Schema, handler};

const NAME_BYTES_MAX: usize = 64;

/// The API behind `althing token`, and the rotation of passwords.
pub struct CredentialRoutes {
    /// Holds the users.
    pub host: Host,
    /// Copies them to this member's other keyspaces.
    pub keyspaces: Keyspaces,
    /// Tells the other members of a change.
    pub forwarder: Forwarder,
}

impl CredentialRoutes {
    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        const EMPTY: Schema = Schema::literal(r#"{"type": "object"}"#, &[]);
        let change = |id, summary, body, response| {
            let operation = Operation::new("credentials", id, summary)
                .body(body)
                .response(200, "Done.", response)
                .error(404, "`not_found`: there is no such user, token or old password.")
                .error(409, "`conflict`: it does not fit the user's tokens or passwords.")
                .error(412, "`not_upgraded`: the cluster runs PBFT.");
            Some(operation)
        };
        let list = Operation::new("credentials", "listTokens", "List the lasting tokens").response(
            200,
            "The tokens, without their text.",
            Schema::of::<TokenList>(),
        );
        let name = Schema::of::<TokenName>();
        let create = change("createToken", "Create a lasting token", name, Schema::of::<NewToken>());
        let revoke = change("revokeToken", "Revoke a token, and end its logins", name, EMPTY);
        let rotate = change(
            "rotatePassword",
            "Set a password, and keep the old one",
            Schema::of::<RotatePassword>(),
            EMPTY,
        );
        let discard =
            change("discardOldPassword", "End a rotation", Schema::of::<DiscardOldPassword>(), EMPTY);
        vec![
            Route::get(TOKENS_PATH, Access::Root, Some(list), handler(self, Self::list)),
            Route::post(TOKENS_PATH, Access::Root, create, handler(self, Self::create)),
            Route::post(REVOKE_PATH, Access::Root, revoke, handler(self, Self::revoke)),
            Route::post(ROTATE_PATH, Access::Root, rotate, handler(self, Self::rotate)),
            Route::post(DISCARD_PATH, Access::Root, discard, handler(self, Self::discard)),
        ]
    }

    async fn list(self: Arc<Self>, identity: Identity, _: Request<Body>) -> Outcome {
        self.host.keyspace(DEFAULT)?.barrier().await?;
        let users = self.keyspaces.default_store().reader().by(identity.caller).users();
        let mut list = TokenList::default();
        for (name, user) in users.map_err(StoreError::from)? {
            list.disabled_users.extend(user.is_disabled().then(|| name.clone()));
            let describe = |token: etcd_machine::Token| TokenInfo {
                user: name.clone(),
                name: token.name,
                created_unix: token.created,
            };
            list.tokens.extend(user.tokens.into_iter().map(describe));
            list.old_passwords.extend(user.old_password.map(|_| name));
        }
        Ok(json::ok(&list))
    }

    async fn create(self: Arc<Self>, identity: Identity, request: Request<Body>) -> Outcome {
        let TokenName { user, name } = json::read(request.into_body()).await?;
        let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(ApiError::invalid(format_args!(
                "a token's name has 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores"
            )));
        }
        let token = lasting::generate(&user);
        let hash = Secret(lasting::hash(&token).to_vec().into());
        let created = timing::unix_now().as_secs();
        self.change(&identity, user, CredentialChange::AddToken { name, hash, created }).await?;
        let mut response = json::ok(&NewToken { token });
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }

    async fn revoke(self: Arc<Self>, identity: Identity, request: Request<Body>) -> Outcome {
        let TokenName { user, name } = json::read(request.into_body()).await?;
        self.change(&identity, user, CredentialChange::RevokeToken(name)).await
    }

    async fn rotate(self: Arc<Self>, identity: Identity, request: Request<Body>) -> Outcome {
        let RotatePassword { user, password } = json::read(request.into_body()).await?;
        if password.is_empty() {
            return Err(ApiError::invalid("the password is empty"));
        }
        let hash = self.host.users().accounts().hash(password).await.map_err(ApiError::invalid)?;
        self.change(&identity, user, CredentialChange::RotatePassword(Secret(hash))).await
    }

    async fn discard(self: Arc<Self>, identity: Identity, request: Request<Body>) -> Outcome {
        let DiscardOldPassword { user } = json::read(request.into_body()).await?;
        self.change(&identity, user, CredentialChange::DiscardOldPassword).await
    }

    async fn change(&self, identity: &Identity, user: String, change: CredentialChange) -> Outcome {
        let store = self.host.keyspace(DEFAULT)?.by(&identity.caller);
        store.barrier().await?;
        if !self.host.trusts_peers() {
            let why = "tokens and second passwords are not available under PBFT";
            return Err(ApiError::new(StatusCode::PRECONDITION_FAILED, "not_upgraded", why));
        }
        let what = match &change {
            CredentialChange::AddToken { name, .. } => format!("created the token {name} of {user}"),
            CredentialChange::RevokeToken(name) => format!("revoked the token {name} of {user}"),
            CredentialChange::RotatePassword(_) => format!("rotated the password of {user}"),
            CredentialChange::DiscardOldPassword => format!("discarded the old password of {user}"),
        };
        store.propose(Command::Auth(AuthChange::Credential { user, change })).await.map_err(refusal)?;
        identity.audit(what);
        self.keyspaces.publish_users().await;
        self.forwarder.publish_users().await;
        Ok(json::ok(&serde_json::json!({})))
    }
}

fn refusal(error: StoreError) -> ApiError {
    use CredentialError::{NoOldPassword, TokenNotFound};
    let StoreError::Refused(KvError::Auth(why)) = error else { return error.into() };
    match why {
        AuthError::UserNotFound | AuthError::Credential(NoOldPassword | TokenNotFound) => {
            ApiError::not_found(why)
        }
        AuthError::Credential(_) => ApiError::conflict(why),
        _ => error.into(),
    }
}
