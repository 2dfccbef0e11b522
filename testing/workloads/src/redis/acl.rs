//! Users go through their life cycle with `ACL SETUSER` at one member. Once a change is acknowledged, another member enforces it.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{bail, ensure};
use cluster::redis::{Connection, Reply};
use serde_json::json;

use self::Access::{Denied, NoLogin, Written};
use crate::{Target, Workload, kv, net};

const PAUSE: Duration = Duration::from_millis(400);
const PASSWORDS: [&str; 2] = ["old", "new"];

/// The rules of each change, and what a write then gets with each of the [`PASSWORDS`].
const LIFE_CYCLE: [(&str, [Access; 2]); 6] = [
    ("on >old ~app:* +@read +@write", [Written, NoLogin]),
    (">new", [Written, Written]),
    ("<old", [NoLogin, Written]),
    ("-set", [NoLogin, Denied]),
    ("off +set", [NoLogin, NoLogin]),
    ("on resetkeys %R~app:*", [NoLogin, Denied]),
];

/// An administrator of one keyspace's users. Authentication must be on.
pub struct AclUsers {
    /// Its name.
    pub keyspace: &'static str,
    /// The administrator's `USER:PASSWORD`.
    pub login: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    NoLogin,
    Denied,
    Written,
}

#[derive(Clone, Copy)]
struct Member {
    redis: SocketAddr,
    api: SocketAddr,
}

/// An answered attempt to log in and write.
pub struct Attempt {
    description: String,
    expected: Access,
    found: Access,
}

impl AclUsers {
    fn connect(&self, member: SocketAddr) -> anyhow::Result<Connection> {
        let mut connection = net::redis(member)?;
        connection.call(&format!("auth {}", self.login.replacen(':', " ", 1)))?;
        Ok(connection)
    }
}

/// A member that is cut off may refuse by old rules. So an unexpected refusal counts only if it is repeated after a linearizable read
/// of `default`, which holds the users.
fn confirmed_write(member: Member, user: &str, password: &str, expected: Access) -> anyhow::Result<Access> {
    let found = try_write(member.redis, user, password)?;
    if found == expected || found == Written {
        return Ok(found);
    }
    net::json(member.api, "POST /v3/kv/range", &json!({ "key": kv::encode("fence") }))?;
    try_write(member.redis, user, password)
}

/// An error leaves the outcome unknown.
fn try_write(member: SocketAddr, user: &str, password: &str) -> anyhow::Result<Access> {
    let mut connection = net::redis(member)?;
    for line in [format!("auth {user} {password}"), format!("set app:{user} 1")] {
        connection.send_lines(&[line])?;
        match connection.read()? {
            Reply::Error(error) if error.starts_with("WRONGPASS") => return Ok(NoLogin),
            Reply::Error(error) if error.starts_with("NOPERM") => return Ok(Denied),
            Reply::Error(error) => bail!(error),
            _ => {}
        }
    }
    Ok(Written)
}

impl Workload for AclUsers {
    type History = Vec<Attempt>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<Attempt>> {
        let mut attempts = Vec::new();
        let ports = cluster.addresses(self.keyspace).iter().zip(cluster.addresses("default"));
        let mut members = ports.map(|(&redis, &api)| Member { redis, api }).rev().cycle();
        let mut changes = 0;
        let change = |admin: &mut Connection| {
            let user = format!("user{}", changes / LIFE_CYCLE.len());
            let (rules, expected) = LIFE_CYCLE[changes % LIFE_CYCLE.len()];
            changes += 1;
            if let Err(error) = admin.call(&format!("acl setuser {user} {rules}")) {
                // The change may still take effect at any time, so this user is not used again.
                changes = changes.next_multiple_of(LIFE_CYCLE.len());
                return Err(error);
            }
            for ((password, expected), member) in PASSWORDS.into_iter().zip(expected).zip(&mut members) {
                if let Ok(found) = confirmed_write(member, &user, password, expected) {
                    let description =
                        format!("after `{rules}`, {user} with the {password} password at {}", member.redis);
                    attempts.push(Attempt { description, expected, found });
                }
            }
            Ok(())
        };
        cluster.client(self.keyspace, PAUSE, |member| self.connect(member), change);
        Ok(attempts)
    }

    fn check(attempts: &Vec<Attempt>) -> anyhow::Result<String> {
        for Attempt { description, expected, found } in attempts {
            ensure!(found == expected, "{description} got {found:?}, not {expected:?}");
        }
        let refused = attempts.iter().filter(|attempt| attempt.found != Written).count();
        ensure!(
            refused > 0 && refused < attempts.len(),
            "{refused} of {} attempts were refused",
            attempts.len()
        );
        Ok(format!("{} attempts to log in and write followed the latest rules", attempts.len()))
    }
}
