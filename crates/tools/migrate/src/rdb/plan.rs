//! What a keyspace needs besides the data to replace a Redis server, and how it gets that.
//!
//! Invariants:
//! - ClosedFirst: the keyspace's ports and the members' client port demand a login before any user or key arrives.
//! - NeverOverwrites: an option, a setting or a user that the keyspace has already stays, and is named if it differs. So a plan can be
//!   applied again after an interruption.
//!
//! Not here: reading a plan from a running server, and judging it (`assess`).

use std::collections::BTreeMap;

use api_types::keyspace::{CHANGE_TIMEOUT, CreateRequest, KeyspaceInfo, PATH, UpdateRequest};
use client::Client;
use client::api::ApiFailure;
use client::proto::pb;
use futures_util::future::LocalBoxFuture;
use http::{Method, StatusCode};
use keyspaces::QUOTA_OPTION;
use redis_store::RedisModel;
use report::failure::Failure;
use report::{escape, output};
use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::Target;
use super::users::RedisUser;
use crate::target::Contents;

/// The keyspace for one source. Neither its JSON nor its lines hold a password.
#[derive(Default, Serialize)]
pub struct RedisPlan {
    /// Of a new keyspace.
    pub shards: u32,
    /// Of a new keyspace; `None` puts it on every member.
    pub replicas: Option<u32>,
    /// The quota, with room to grow.
    pub quota_bytes: u64,
    /// The least quota that holds the data, and all that `maxmemory` allows.
    pub quota_bytes_min: u64,
    /// Always `null` in JSON, where scripts may read it. No command needs a raised limit.
    pub command_bytes: (),
    /// Whether the source refuses anything to a client that has not logged in.
    pub requires_login: bool,
    /// For `CONFIG SET`.
    pub settings: BTreeMap<String, String>,
    /// By their names at the source.
    #[serde(serialize_with = "serialize_users")]
    pub users: BTreeMap<String, RedisUser>,
}

/// A Redis keyspace that exists.
pub(super) struct Keyspace {
    /// A client of `default`: a connection that names a keyspace speaks etcd's API to it.
    admin: Client,
    info: KeyspaceInfo,
}

impl RedisPlan {
    /// Whether the client's keyspace is missing or empty. An import into any other keyspace resumes or is refused.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub fn is_needed(client: &Client) -> LocalBoxFuture<'_, Result<bool, Failure>> {
        Box::pin(async move {
            Ok(Target::find(client).await?.is_none_or(|target| target.contents.describe().is_none()))
        })
    }

    /// The plan for people.
    pub fn lines(&self) -> Vec<String> {
        let login = if self.requires_login { "required" } else { "none at the source" };
        let mut lines =
            vec![format!("login    {login}"), format!("quota    {}", output::size(self.quota_bytes))];
        lines.extend((self.shards > 1).then(|| format!("shards   {}", self.shards)));
        lines.extend(self.replicas.map(|count| format!("replicas {count}")));
        lines.extend(self.settings.iter().map(|(name, value)| format!("setting  {name} {value}")));
        lines.extend(
            created(&self.users)
                .map(|(name, user)| format!("user     {name} {}", user.public_rules().join(" "))),
        );
        lines
    }

    /// Shows the plan on standard error, and applies it to the client's keyspace, which it creates if necessary.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub fn apply<'a>(&'a self, client: &'a Client) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if self.requires_login {
                check_cluster_is_protected(client, &self.users, "add --skip-plan").await?;
            }
            self.lines().iter().for_each(|line| eprintln!("plan: {}", escape::controls(line)));
            if Target::find(client).await?.is_none() {
                self.create(client).await?;
            }
            let keyspace = Keyspace::open(client).await?;
            if self.requires_login {
                keyspace.require_login().await?;
            }
            self.make_room(&keyspace).await?;
            keyspace.adopt_settings(&self.settings).await?;
            for name in keyspace.adopt_users(&self.users).await? {
                output::warning(format_args!(
                    "kept the user or role {name}, although its rules or passwords are not the plan's"
                ));
            }
            Ok(())
        })
    }

    async fn create(&self, client: &Client) -> Result<(), Failure> {
        let request = CreateRequest {
            name: name_of(client).to_owned(),
            model: Some(redis_store::MODEL.to_owned()),
            shards: Some(self.shards),
            replicas: self.replicas,
            options: [(QUOTA_OPTION.to_owned(), self.quota_bytes.to_string())].into(),
            ..CreateRequest::default()
        };
        let created: KeyspaceInfo = admin_of(client).api_send(Method::POST, PATH, &request).await?;
        eprintln!("created keyspace {}", created.name);
        Ok(())
    }

    async fn make_room(&self, keyspace: &Keyspace) -> Result<(), Failure> {
        let KeyspaceInfo { options, groups, .. } = &keyspace.info;
        let is_cluster =
            groups.len() > 1 || options.get(RedisModel::CLUSTER_OPTION).is_some_and(|it| it == "yes");
        if self.shards > 1 && !is_cluster {
            output::warning(
                "kept the keyspace's one shard, although the source's clients expect a Redis Cluster: set its option cluster-enabled=yes",
            );
        }
        let size = |option: &str| options.get(option).and_then(|bytes| bytes.parse::<u64>().ok());
        let quota_bytes = match size(QUOTA_OPTION) {
            Some(bytes) => bytes,
            None => keyspace.admin.status().await?.quota_bytes,
        };
        // A quota of 0 is no limit.
        if (1..self.quota_bytes_min).contains(&quota_bytes) {
            keyspace.adopt_option(QUOTA_OPTION, &self.quota_bytes.to_string()).await?;
        }
        Ok(())
    }
}

impl Keyspace {
    pub(super) async fn open(client: &Client) -> Result<Keyspace, Failure> {
        let admin = admin_of(client);
        let info = admin.api_get(&format!("{PATH}/{}", name_of(client))).await?;
        Ok(Keyspace { admin, info })
    }

    /// The cluster must have passed [`check_cluster_is_protected`].
    pub(super) async fn require_login(&self) -> Result<(), Failure> {
        Ok(self.adopt_option(RedisModel::AUTH_OPTION, "required").await?)
    }

    pub(super) async fn adopt_settings(&self, wanted: &BTreeMap<String, String>) -> Result<(), Failure> {
        if wanted.is_empty() {
            return Ok(());
        }
        let actual: BTreeMap<String, String> = self.post("settings", &json!(wanted)).await?;
        for (name, value) in wanted {
            warn_if_kept(name, actual.get(name).map_or("", String::as_str), value);
        }
        Ok(())
    }

    /// Returns the full names of the users that exist already, and differ.
    pub(super) async fn adopt_users(
        &self,
        users: &BTreeMap<String, RedisUser>,
    ) -> Result<Vec<String>, Failure> {
        let mut kept = Vec::new();
        for (name, user) in created(users) {
            let is_as_planned: bool = self.post("user", &json!([name, user.rules()])).await?;
            kept.extend(
                (!is_as_planned).then(|| escape::controls(format_args!("{name}@{}", self.info.name))),
            );
        }
        Ok(kept)
    }

    async fn adopt_option(&self, name: &str, value: &str) -> Result<(), ApiFailure> {
        if let Some(actual) = self.info.options.get(name) {
            warn_if_kept(name, actual, value);
            return Ok(());
        }
        let request = UpdateRequest {
            options: [(name.to_owned(), Some(value.to_owned()))].into(),
            ..UpdateRequest::default()
        };
        let path = format!("{PATH}/{}", self.info.name);
        self.admin.api_send(Method::PATCH, &path, &request).await.map(|_: KeyspaceInfo| ())
    }

    async fn post<T: DeserializeOwned>(&self, route: &str, body: &Value) -> Result<T, Failure> {
        let path = format!("{}{}/{route}", api_types::rdb::PATH, self.info.name);
        self.admin.api_send(Method::POST, &path, body).await.map_err(|failure| match failure {
            ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. } => {
                Failure::from(failure).next("upgrade the members to this command's release")
            }
            _ => failure.into(),
        })
    }
}

/// Refuses to take over a Redis' password or restrictions while the client port cannot tell an administrator from a stranger. That port would then
/// refuse the keyspace to everybody, also to this command and to backups, and could not keep anybody from changing its users.
///
/// `how_to_drop` says how the command does without the rules of a user `default` that has no password.
pub(super) async fn check_cluster_is_protected(
    client: &Client,
    users: &BTreeMap<String, RedisUser>,
    how_to_drop: &str,
) -> Result<(), Failure> {
    if client.certificate_expires_at().is_some()
        || admin_of(client).read(&pb::AuthStatusRequest {}).await?.enabled
    {
        return Ok(());
    }
    Err(needs_authentication(users.get(RedisUser::DEFAULT), how_to_drop))
}

/// `default` is `None` if that user's rules could not be read.
fn needs_authentication(default: Option<&RedisUser>, how_to_drop: &str) -> Failure {
    let enable = "run `althing user add root`, `althing user grant-role root root` and `althing auth enable`, and repeat this with --user root";
    let demand = match default {
        // An open keyspace would give every client the rights that the source denies.
        Some(user) if user.is_anonymous() && user.is_usable() => {
            let what = "that Redis' user default has no password but restricted rights, which a keyspace enforces only with logins; nothing was changed";
            return Failure::new(what).next(format!(
                "to drop the restrictions, {how_to_drop}; to keep them, give that user and its clients a password, {enable}"
            ));
        }
        Some(_) => "demands a password",
        None => "may restrict clients without a login",
    };
    Failure::new(format_args!(
        "that Redis {demand}, but this cluster's authentication is off; nothing was changed"
    ))
    .next(enable)
}

fn name_of(client: &Client) -> &str {
    client.keyspace().unwrap_or(redis_store::MODEL)
}

fn admin_of(client: &Client) -> Client {
    client.in_keyspace(keyspaces::DEFAULT).with_timeout(CHANGE_TIMEOUT)
}

fn warn_if_kept(name: &str, actual: &str, planned: &str) {
    if actual != planned {
        output::warning(format_args!("kept the keyspace's {name}={actual}, although the plan has {planned}"));
    }
}

fn created(users: &BTreeMap<String, RedisUser>) -> impl Iterator<Item = (&String, &RedisUser)> {
    users.iter().filter(|(_, user)| !user.is_anonymous())
}

fn serialize_users<S: Serializer>(users: &BTreeMap<String, RedisUser>, out: S) -> Result<S::Ok, S::Error> {
    out.collect_map(created(users).map(|(name, user)| (name, user.public_rules())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_speaks_of_a_demanded_password_only_if_there_is_one() {
        for (rules, expected) in [
            (Some("on nopass ~* &* +@all -flushall"), "has no password but restricted rights"),
            (Some("on >secret ~* +@all"), "demands a password"),
            (Some("on nopass -@all"), "demands a password"),
            (Some("off nopass ~* +@all"), "demands a password"),
            (None, "may restrict"),
        ] {
            let user = rules.map(|rules| RedisUser::parse(&Vec::from_iter(rules.split(' ')), false).unwrap());
            let failure = needs_authentication(user.as_ref(), "add --skip-plan");
            assert!(failure.what().contains(expected), "{rules:?}: {}", failure.what());
        }
    }
}
