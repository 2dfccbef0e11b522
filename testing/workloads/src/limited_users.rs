//! Users whose rights are limited to their own keys. Through every member, each may write and read those, and is denied the other's.

use std::io::{BufReader, Write};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::redis::{self, Reply};
use cluster::wait::eventually;
use cluster::{Cluster, http};
use serde_json::{Value, json};
use types::sync::lock;

use crate::{Target, Workload, kv, memcached, net};

const PAUSE: Duration = Duration::from_millis(600);
const USERS: [&str; 2] = ["ann", "bob"];

/// The keyspaces that get a client, if the members have a port for them.
const KEYSPACES: [(&str, Api); 5] =
    [("default", etcd), ("placed", etcd), ("redis", redis), ("cache", redis), ("memcached", memcached)];

/// Logs in at a member's port, and writes the value or, without one, reads the key. An error leaves the outcome unknown.
type Api = fn(SocketAddr, &User, &str, Option<&str>) -> anyhow::Result<Answer>;

/// A client in each keyspace, which takes turns as two users.
pub struct LimitedUsers {
    users: Vec<User>,
    keyspaces: Vec<(&'static str, Api)>,
}

/// It may use the keys that begin with its name and a slash.
struct User {
    name: &'static str,
    token: String,
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Written,
    Read(Option<String>),
    Denied,
}

/// An answered request.
pub struct Call {
    description: String,
    expected: Answer,
    found: Answer,
}

impl LimitedUsers {
    /// Adds the users and their roles. Authentication must be on, and the cluster's commands must run as `root`.
    ///
    /// # Errors
    /// The cluster refuses that.
    pub fn new(cluster: &Cluster) -> anyhow::Result<LimitedUsers> {
        let has_port = |(name, _): &(&str, Api)| cluster.port_names().any(|port| port == *name);
        let (admin, keyspaces) = (cluster.althing(0), Vec::from_iter(KEYSPACES.into_iter().filter(has_port)));
        let add = |name: &'static str| {
            admin.insist(&format!("user add {name} --no-password"), "already exists")?;
            admin.insist(&format!("role add {name}"), "already exists")?;
            eventually(|| admin.run(&format!("user grant-role {name} {name}")))?;
            for (keyspace, _) in &keyspaces {
                let grant =
                    format!("role grant-permission {name} readwrite {name}/ --prefix --keyspace {keyspace}");
                eventually(|| admin.run(&grant))?;
            }
            // Last, so that a member which accepts the token also knows the permissions.
            let token = admin.create_token(name, "client")?;
            anyhow::Ok(User { name, token })
        };
        let users = USERS.into_iter().map(add).collect::<anyhow::Result<_>>()?;
        Ok(LimitedUsers { users, keyspaces })
    }

    fn run_client(
        &self,
        cluster: &Target,
        keyspace: &str,
        api: Api,
        calls: &Mutex<Vec<Call>>,
    ) -> anyhow::Result<()> {
        let call = |member: SocketAddr, user: &User, key: &str, value: Option<&str>, expected: Answer| {
            let found = api(member, user, key, value)?;
            let verb = if value.is_some() { "write" } else { "read" };
            let description = format!("{}'s {verb} of {key} in {keyspace} at {member}", user.name);
            lock(calls).push(Call { description, expected, found });
            anyhow::Ok(())
        };
        // Only the other user tries to write it.
        let guarded = |owner: &User| format!("{}/guarded", owner.name);
        let mut round = 0;
        cluster.client(keyspace, PAUSE, Ok, |&mut member| {
            round += 1;
            let (user, other) = (&self.users[round % 2], &self.users[1 - round % 2]);
            let own = format!("{}/{round}", user.name);
            // These come first, since a member without a quorum must refuse them too.
            let read = call(member, user, &guarded(other), None, Answer::Denied);
            call(member, user, &guarded(other), Some(user.name), Answer::Denied).and(read)?;
            call(member, user, &own, Some(user.name), Answer::Written)?;
            call(member, user, &own, None, Answer::Read(Some(user.name.to_owned())))
        });
        for owner in &self.users {
            cluster.read_everywhere(keyspace, |member| {
                call(member, owner, &guarded(owner), None, Answer::Read(None))
            })?;
        }
        Ok(())
    }
}

impl Workload for LimitedUsers {
    type History = Vec<Call>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<Call>> {
        let calls = Mutex::default();
        std::thread::scope(|scope| {
            let calls = &calls;
            let start = |&(keyspace, api): &(&'static str, Api)| {
                scope.spawn(move || self.run_client(cluster, keyspace, api, calls))
            };
            let clients = Vec::from_iter(self.keyspaces.iter().map(start));
            clients.into_iter().try_for_each(|client| client.join().ok().context("a client panicked")?)
        })?;
        Ok(std::mem::take(&mut *lock(&calls)))
    }

    fn check(calls: &Vec<Call>) -> anyhow::Result<String> {
        for Call { description, expected, found } in calls {
            ensure!(found == expected, "{description} was answered with {found:?}, not {expected:?}");
        }
        let denied = calls.iter().filter(|call| call.found == Answer::Denied).count();
        ensure!(denied > 0, "no request for another user's key was answered");
        Ok(format!(
            "{} requests for own keys were served, and {denied} for others' keys denied",
            calls.len() - denied
        ))
    }
}

fn etcd(member: SocketAddr, user: &User, key: &str, value: Option<&str>) -> anyhow::Result<Answer> {
    let (target, request) = match value {
        Some(value) => ("POST /v3/kv/put", json!({ "key": kv::encode(key), "value": kv::encode(value) })),
        None => ("POST /v3/kv/range", json!({ "key": kv::encode(key) })),
    };
    let login = format!("Authorization: Bearer {}\r\n", user.token);
    let http::Response { status, body, .. } =
        http::request(net::connect(member)?, target, &login, &request.to_string())?;
    match status {
        403 if body.contains("permission denied") => Ok(Answer::Denied),
        200 if value.is_some() => Ok(Answer::Written),
        200 => {
            let answer: Value = serde_json::from_str(&body)?;
            let bytes =
                answer["kvs"][0]["value"].as_str().map(|text| BASE64_STANDARD.decode(text)).transpose()?;
            Ok(Answer::Read(bytes.map(String::from_utf8).transpose()?))
        }
        _ => bail!("{target}: {status} {body}"),
    }
}

fn redis(member: SocketAddr, user: &User, key: &str, value: Option<&str>) -> anyhow::Result<Answer> {
    let mut connection = redis::Connection::over(net::connect(member)?);
    connection.call(&format!("auth {} {}", user.name, user.token))?;
    connection
        .send_lines(&[value.map_or_else(|| format!("get {key}"), |value| format!("set {key} {value}"))])?;
    match connection.read()? {
        Reply::Error(error) if error.starts_with("NOPERM") => Ok(Answer::Denied),
        Reply::Error(error) => bail!(error),
        _ if value.is_some() => Ok(Answer::Written),
        Reply::Null => Ok(Answer::Read(None)),
        reply => Ok(Answer::Read(Some(reply.flat()))),
    }
}

fn memcached(member: SocketAddr, user: &User, key: &str, value: Option<&str>) -> anyhow::Result<Answer> {
    let mut connection = BufReader::new(net::connect(member)?);
    memcached::store(&mut connection, "set login 0", &format!("{} {}", user.name, user.token))?;
    let request = match value {
        Some(value) => format!("set {key} 0 0 {}\r\n{value}\r\n", value.len()),
        None => format!("get {key}\r\n"),
    };
    connection.get_mut().write_all(request.as_bytes())?;
    match &*memcached::line(&mut connection)? {
        "CLIENT_ERROR permission denied" => Ok(Answer::Denied),
        "STORED" => Ok(Answer::Written),
        "END" => Ok(Answer::Read(None)),
        head if head.starts_with("VALUE") => Ok(Answer::Read(Some(memcached::line(&mut connection)?))),
        other => bail!("{request:?} was answered with {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_beyond_the_rights_must_be_denied_and_one_within_them_served() {
        let call = |expected, found| Call { description: String::new(), expected, found };
        let holds = |last| LimitedUsers::check(&vec![call(Answer::Denied, Answer::Denied), last]).is_ok();
        assert!(holds(call(Answer::Written, Answer::Written)));
        assert!(
            !holds(call(Answer::Denied, Answer::Written)) && !holds(call(Answer::Denied, Answer::Read(None)))
        );
        assert!(!holds(call(Answer::Written, Answer::Denied)));
        assert!(
            !holds(call(Answer::Read(None), Answer::Read(Some("bob".to_owned())))),
            "a denied write took effect"
        );
        assert!(LimitedUsers::check(&Vec::new()).is_err(), "an empty history shows nothing");
    }
}
