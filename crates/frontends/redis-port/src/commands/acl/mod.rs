//! `ACL`, on the cluster's users and roles. The Redis user `NAME` is the user and the role `NAME@KEYSPACE`.
//!
//! A rule that cannot be honoured exactly is refused, and then nothing changes. Only users whose rights end at this keyspace are read
//! or changed, so the right to run `ACL SETUSER` reaches no further.

mod change;

use std::sync::atomic::Ordering;

use etcd_machine::{Grant, Secret, User};
use redis_machine::{Error, Output, Result, excerpt, parse_i64, table};
use redis_store::{AclPassword, AclPermissions, refusal_of};
use service_kit::{Accounts, KeyspaceRights};
use types::ColdSort;

use crate::session::Session;

/// What everybody is while authentication is off.
const OPEN_USER: [&str; 5] = ["on", "nopass", "~*", "&*", "+@all"];

const NO_FILE: Error = Error::fixed(
    "ERR This instance is not configured to use an ACL file. Users are replicated and stored as they change.",
);

const NOT_ENFORCED: Error = Error::fixed(
    "ERR this port does not check users, so their rules would not hold: run `althing auth enable`, or give the port `?auth=required`",
);

pub(super) async fn run(
    session: &mut Session,
    subcommand: &str,
    command: &[&[u8]],
    out: &mut Output,
) -> Result {
    let args = &command[2..];
    match subcommand {
        "genpass" => return generate_password(args, out),
        "load" | "save" => return Err(NO_FILE),
        "log" => {
            return Err(Error::new(
                "ACL LOG is not kept: refusals are in the audit log, and in `althing anomalies`",
            ));
        }
        _ if !session.login.is_checked() => return without_users(subcommand, args, out),
        _ => {}
    }
    let users = Users { session, command };
    users.store()?.barrier().await.map_err(unavailable)?;
    match subcommand {
        "setuser" => {
            let name = users.full_name(args[0])?;
            let rules = args[1..].iter().map(|rule| str::from_utf8(rule).map_err(|_| Error::SYNTAX));
            let rules = rules.collect::<Result<Vec<_>>>()?;
            users.set(&name, &rules).await?;
            out.ok();
        }
        "deluser" => out.count(users.delete(args).await?),
        "getuser" => match users.describe(&users.full_name(args[0])?)? {
            Some(user) => describe(&[user.flag], &user.rules, out),
            None => out.null(),
        },
        "list" => out.bulks(users.list()?.iter()),
        _ => users.dry_run(args, out)?,
    }
    Ok(())
}

fn without_users(subcommand: &str, args: &[&[u8]], out: &mut Output) -> Result {
    match (subcommand, args.first().is_some_and(|name| *name == b"default")) {
        ("list", _) => out.bulks([format!("user default {}", OPEN_USER.join(" "))].iter()),
        ("getuser", true) => describe(
            &OPEN_USER[..2],
            &OPEN_USER[2..].iter().map(|rule| (*rule).to_owned()).collect::<Vec<_>>(),
            out,
        ),
        ("dryrun", true) => table().resolve(&args[1..]).map(|_| out.ok())?,
        _ => return Err(NOT_ENFORCED),
    }
    Ok(())
}

/// Passwords are stored as salted hashes, so none is shown.
fn describe(flags: &[&str], rules: &[String], out: &mut Output) {
    let starting = |signs: &[char]| {
        Vec::from_iter(rules.iter().filter(|rule| rule.starts_with(signs)).map(String::as_str)).join(" ")
    };
    out.map(6);
    out.field("flags").set(flags.len());
    flags.iter().for_each(|flag| out.text(flag));
    out.field("passwords").array(0);
    out.field("commands").text(&starting(&['+', '-']));
    out.field("keys").text(&starting(&['~', '%']));
    out.field("channels").text(&starting(&['&']));
    out.field("selectors").array(0);
}

fn generate_password(args: &[&[u8]], out: &mut Output) -> Result {
    let bits = match args {
        [] => Some(256),
        [bits] => parse_i64(bits).filter(|bits| (1..=4096).contains(bits)),
        _ => return Err(Error::SYNTAX),
    };
    let bits = bits.ok_or(Error::fixed("ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096"))?;
    out.text(
        &(0..bits.unsigned_abs().div_ceil(4))
            .map(|_| format!("{:x}", rand::random::<u8>() & 0xf))
            .collect::<String>(),
    );
    Ok(())
}

fn unavailable(error: impl std::fmt::Display) -> Error {
    Error::with_code("TRYAGAIN", error)
}

fn refusal(why: impl std::fmt::Display) -> Error {
    Error::new(format_args!("Error in ACL SETUSER: {why}"))
}

fn inexpressible(name: &str) -> Error {
    Error::new(format_args!("'{name}' has rights that ACL rules cannot express: use `althing role`"))
}

/// The users of a session's keyspace, during one command.
struct Users<'a> {
    session: &'a Session,
    command: &'a [&'a [u8]],
}

/// What the cluster has under one name.
#[derive(PartialEq, Eq)]
struct Stored {
    user: Option<User>,
    /// Those of the role.
    grants: Vec<Grant>,
}

/// A user as `ACL GETUSER` and `ACL LIST` show it.
struct Description {
    flag: &'static str,
    rules: Vec<String>,
}

impl Users<'_> {
    fn keyspace(&self) -> &str {
        &self.session.hub.name
    }

    fn table(&self) -> etcd_machine::Reader {
        self.session.hub.keyspaces.default_store().reader()
    }

    /// `ACL USERS` and `ACL WHOAMI` show full names, so those are accepted too.
    fn full_name(&self, name: &[u8]) -> Result<String> {
        let name = str::from_utf8(name).ok().filter(|name| !name.contains([' ', '\0']));
        let name = name.ok_or(Error::fixed("ERR Usernames can't contain spaces or null characters"))?;
        let suffix = format!("@{}", self.keyspace());
        let full_name = format!("{}{suffix}", name.strip_suffix(&suffix).unwrap_or(name));
        let exists = |name: &str| self.table().user(name).map(|user| user.is_some()).map_err(unavailable);
        if !exists(&full_name)? && exists(name)? {
            return Err(Error::new(format_args!(
                "'{name}' is a user of the whole cluster: use `althing user` and `althing role`"
            )));
        }
        Ok(full_name)
    }

    fn store(&self) -> Result<service_kit::Store> {
        self.session.hub.host.keyspace(service_kit::DEFAULT).map_err(Error::new)
    }

    fn accounts(&self) -> &Accounts {
        self.session.hub.host.users().accounts()
    }

    fn read(&self, name: &str) -> Result<Stored> {
        let user = self.table().user(name).map_err(unavailable)?;
        if user.iter().flat_map(|user| &user.roles).any(|role| role != name) {
            return Err(inexpressible(name));
        }
        Ok(Stored { user, grants: self.grants_of(name)? })
    }

    /// A role with rights beyond this keyspace is refused, also if it has no user yet.
    fn permissions(&self, name: &str, stored: &Stored) -> Result<AclPermissions> {
        let permissions =
            AclPermissions::of_grants(self.keyspace(), &stored.grants).ok_or_else(|| inexpressible(name))?;
        Ok(if stored.user.is_some() { permissions } else { AclPermissions::default() })
    }

    fn describe(&self, name: &str) -> Result<Option<Description>> {
        if self.table().user(name).map_err(unavailable)?.is_none() {
            return Ok(None);
        }
        let stored = self.read(name)?;
        let rules = self.permissions(name, &stored)?.rules();
        Ok(Some(Description { flag: if stored.is_on() { "on" } else { "off" }, rules }))
    }

    fn grants_of(&self, role: &str) -> Result<Vec<Grant>> {
        if self.table().role(role).map_err(unavailable)?.is_some_and(|unscoped| !unscoped.is_empty()) {
            return Err(Error::new(format_args!(
                "the role '{role}' has rights in every keyspace: use `althing role`"
            )));
        }
        let all = self.table().grants().map_err(unavailable)?;
        Ok(all.into_iter().find(|(name, _)| name == role).map(|(_, grants)| grants).unwrap_or_default())
    }

    fn list(&self) -> Result<Vec<String>> {
        let (mut lines, suffix) = (Vec::new(), format!("@{}", self.keyspace()));
        for full_name in self.session.login.user_names()? {
            if let Some(name) = full_name.strip_suffix(&suffix)
                && let Some(user) = self.describe(&full_name)?
            {
                lines.push(format!("user {name} {} {}", user.flag, user.rules.join(" ")));
            }
        }
        Ok(lines)
    }

    fn dry_run(&self, args: &[&[u8]], out: &mut Output) -> Result {
        let name = self.full_name(args[0])?;
        self.describe(&name)?
            .ok_or_else(|| Error::new(format_args!("User '{}' not found", excerpt(args[0]))))?;
        let rights =
            KeyspaceRights::of(&self.table().role_policy(&name).map_err(unavailable)?, self.keyspace());
        match refusal_of(&rights, &args[1..])? {
            Some(refusal) => out.text(refusal.trim_start_matches("NOPERM ")),
            None => out.ok(),
        }
        Ok(())
    }

    async fn hash(&self, sha256: &str) -> Result<Secret> {
        let hash = self.accounts().hash(sha256.to_owned()).await.map_err(unavailable)?;
        Ok(Secret([AclPassword::SHA256_PREFIX, &hash].concat().into()))
    }

    async fn delete(&self, names: &[&[u8]]) -> Result<usize> {
        let mut deleted = Vec::new();
        for name in names {
            if *name == b"default" {
                return Err(Error::new("The 'default' user cannot be removed"));
            }
            let name = self.full_name(name)?;
            if !deleted.contains(&name) && self.describe(&name)?.is_some() {
                deleted.push(name);
            }
        }
        if deleted.is_empty() {
            return Ok(0);
        }
        // The client's own user goes last, since it needs its rights for the others.
        deleted.cold_sort_by_key(|name| **name == *self.session.login.user());
        for name in &deleted {
            self.delete_one(name).await?;
        }
        self.publish().await;
        for client in self.session.hub.clients() {
            if deleted.iter().any(|name| **name == *client.profile().user) {
                client.close();
            }
        }
        Ok(deleted.len())
    }

    /// Returns once no member goes by the earlier rights. That takes a lease while a member is down, so it is done once for each revision.
    async fn publish(&self) {
        let hub = &self.session.hub;
        let revision = self.table().auth_status().revision;
        if hub.published_users.load(Ordering::Acquire) != revision {
            tokio::join!(hub.keyspaces.publish_users(), hub.host.announce_users());
            hub.published_users.store(revision, Ordering::Release);
        }
    }
}

impl Stored {
    /// A user that `ACL SETUSER` has not stored is off if it has nothing to log in with.
    fn is_on(&self) -> bool {
        self.user.as_ref().is_some_and(|user| match user.acl {
            Some(acl) => !acl.is_disabled,
            None => user.password.is_some() || !user.tokens.is_empty(),
        })
    }
}
