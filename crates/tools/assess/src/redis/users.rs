//! Reads `ACL LIST` into the plan, and judges the planned users.

use migrate::{RedisPlan, RedisUser};
use redis_machine::table;
use redis_store::AclError;
use report::failure::Failure;

use super::commands::{self, Calls};
use super::node::Node;
use crate::assessment::{Assessment, Finding, excerpt};

/// No rule can forbid these.
const ALWAYS_ALLOWED: [&str; 4] = ["auth", "hello", "quit", "reset"];

pub(super) async fn read(
    node: &mut Node,
    plan: &mut RedisPlan,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    let reply = node.connection.call("ACL LIST").await?;
    let login = &node.connection.endpoint.login;
    plan.requires_login = !login.is_empty();
    if let Some(why) = reply.refusal("ACL LIST") {
        assessment.not_seen_for_plan(format_args!("users and their rules: {why}"));
    }
    // A server without `ACL` has one password, which opens everything.
    if let Some((password, user)) = login.split_last()
        && user.iter().all(|name| name.expose() == RedisUser::DEFAULT.as_bytes())
        && reply.is_unknown_command()
        && let Ok(password) = str::from_utf8(password.expose())
    {
        let user = RedisUser::with_all_rights(password).map_err(Failure::new)?;
        plan.users.insert(RedisUser::DEFAULT.to_owned(), user);
    }
    reply.items().iter().for_each(|line| add(&line.text(), plan, assessment));
    Ok(())
}

fn add(line: &str, plan: &mut RedisPlan, assessment: &mut Assessment) {
    let words: Vec<&str> = line.split(' ').collect();
    let [_, name, rules @ ..] = &words[..] else { return };
    let user = RedisUser::parse(rules, false);
    if *name == RedisUser::DEFAULT {
        plan.requires_login = !user.as_ref().is_ok_and(RedisUser::is_open);
    }
    match user {
        Ok(user) => drop(plan.users.insert((*name).to_owned(), user)),
        Err(_) if rules.contains(&"off") => {}
        Err(error) => assessment.block(Finding::new(
            "user",
            excerpt(name),
            format_args!("it cannot be copied: {error}"),
        )),
    }
}

/// Names what the source's clients could no longer do as the planned users.
pub(super) fn check(plan: &RedisPlan, calls: &Calls, assessment: &mut Assessment) {
    let is_open_port = |name: &str| name == RedisUser::DEFAULT && !plan.requires_login;
    for (name, user) in plan.users.iter().filter(|(name, user)| user.is_usable() && !is_open_port(name)) {
        for (rule, why) in &user.left_out {
            let kind =
                if matches!(why, AclError::NoPassword | AclError::Passwords) { "login" } else { "rule" };
            assessment.block(Finding::new(kind, excerpt(rule), why).at(name));
        }
    }
    match (plan.requires_login, plan.users.values().any(RedisUser::can_log_in)) {
        (false, false) => {}
        (false, true) => {
            let detail = "this user needs no password, and a port without a login enforces no other user's rules either";
            assessment.warn(Finding::new("login", RedisUser::DEFAULT, detail));
        }
        (true, false) => {
            let detail = "the keyspace will demand a login, and the plan has no user with a password";
            assessment.block(Finding::new("login", "users", detail));
        }
        (true, true) => check_calls(plan, calls, assessment),
    }
}

/// Redis does not count by user, and its rules may have been wider earlier. So this only warns.
fn check_calls(plan: &RedisPlan, calls: &Calls, assessment: &mut Assessment) {
    for (name, count) in calls.iter().filter(|(name, _)| !ALWAYS_ALLOWED.contains(&name.as_str())) {
        if let Some(spec) = table().named(name.as_bytes()).filter(|spec| !spec.is_container())
            && !plan.users.values().any(|user| user.can_run(spec))
        {
            let detail = "clients have sent it, and none of the plan's users may";
            assessment.warn(Finding::new("right", commands::title(name), detail).times(*count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_a_client_would_lose_is_named_and_a_restricted_source_needs_a_login() {
        for (users, requires_login, expected) in [
            ("default on nopass sanitize-payload ~* &* +@all", false, "; "),
            ("default on nopass ~* &* +@all; ann on >a +get", false, "; default"),
            ("default on nopass ~* &* +@all -flushall", true, "nopass, users; "),
            ("default on nopass -@all; ann on >a +get", true, "; "),
            ("default off nopass +@all; ann on >a ~app:* resetchannels -@all +get -debug", true, "; "),
            ("default on >a +get; ann off nopass (+get ~a)", true, "; "),
            ("default on >a (%R~a -@all +get) +get|key -@json", true, "selector, +get|key, -@json; GET"),
            ("default on >a +@read; ann on nopass +@all", true, "nopass; "),
            ("default on >a >b >c +get; ann on #short", true, "ann, passwords; "),
            ("default on nopass ~* +@all db=1", true, "default, users; "),
        ] {
            let (mut plan, mut assessment) = (RedisPlan::default(), Assessment::empty());
            users.split("; ").for_each(|user| add(&format!("user {user}"), &mut plan, &mut assessment));
            check(&plan, &["auth", "get"].map(|name| (name.to_owned(), 1)).into(), &mut assessment);
            assert_eq!((plan.requires_login, &*assessment.names()), (requires_login, expected), "{users}");
        }
    }
}
