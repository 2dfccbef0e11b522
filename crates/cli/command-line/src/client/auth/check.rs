//! `althing auth check`: whether a user may do something, and by which permission.

use clap::{Args, ValueEnum};
use client::Client;
use client::proto::pb;
use etcd_machine::{ANONYMOUS_ROLE, KeyRange, Policy, ROOT, Rule, Scope, Verb};
use keyspaces::{DEFAULT, SYSTEM};
use serde_json::{Value, json};
use service_kit::KeyspaceRights;

use crate::client::range::RangeArgs;
use crate::client::role::grants::{self, ScopeArgs};
use crate::client::show::confirm;
use crate::client::{role, user};
use crate::failure::{self, Failure, Outcome};
use crate::output;

/// `althing auth check`.
#[derive(Clone, Debug, Args)]
pub struct CheckArgs {
    /// The user, or althing:anonymous
    name: String,
    /// What the user wants to do
    #[arg(value_enum, ignore_case = true)]
    action: Action,
    #[command(flatten)]
    range: RangeArgs,
    #[command(flatten)]
    scope: ScopeArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Action {
    /// Read KEY
    Read,
    /// Write KEY
    Write,
    /// Run KEY as a Redis command, such as "SET a 1"
    Run,
}

struct Decision {
    is_allowed: bool,
    reason: String,
    /// The rules that allow it; else the user's rules in that scope.
    rules: Vec<Rule>,
}

/// Exits with 0 if it is allowed, and with 1 if not.
///
/// # Errors
/// There is no such user, or the caller may not read its roles.
pub async fn run(client: &Client, args: &CheckArgs) -> Outcome {
    let usual = if matches!(args.action, Action::Run) { "redis" } else { DEFAULT };
    let scope = args.scope.resolve(client)?.unwrap_or(Scope::Keyspace(usual.to_owned()));
    let policy = policy_of(client, &args.name).await?;
    let is_disabled = user::is_disabled(client, &args.name).await?;
    let Decision { is_allowed, reason, rules } = match (policy, args.action) {
        _ if is_disabled => Decision::plain(false, "the user is disabled"),
        (None, _) => Decision::plain(true, "the role root may do everything"),
        (Some(policy), Action::Read) => decide(&policy, &scope, Verb::Read, args),
        (Some(policy), Action::Write) => decide(&policy, &scope, Verb::Write, args),
        (Some(policy), Action::Run) => decide_command(&policy, &scope, args)?,
    };
    if !client.read(&pb::AuthStatusRequest {}).await?.enabled {
        output::warning("authentication is off: this is the decision once it is on");
    }
    let permissions: Value = rules.iter().map(role::as_json).collect();
    let fields = json!({ "user": args.name, "scope": scope.to_string(), "allowed": is_allowed, "reason": reason, "permissions": permissions });
    confirm(client, fields, format_args!("{}: {reason}", if is_allowed { "allowed" } else { "denied" }))?;
    if !client.json && !rules.is_empty() {
        output::line(role::table(&rules))?;
    }
    failure::verdict(is_allowed)
}

/// `None` for a user with the role `root`.
async fn policy_of(client: &Client, name: &str) -> Result<Option<Policy>, Failure> {
    let roles =
        if name == ANONYMOUS_ROLE { vec![name.to_owned()] } else { user::roles(client, name).await? };
    let mut policy = Policy::default();
    for role in &roles {
        if role == ROOT {
            return Ok(None);
        }
        let Policy { rules, built_in } = grants::of_role(client, role).await?;
        policy.rules.extend(rules.into_iter().filter(|rule| name != ANONYMOUS_ROLE || rule.scope.is_some()));
        policy.built_in.extend(built_in);
    }
    Ok(Some(policy))
}

fn decide(policy: &Policy, scope: &Scope, verb: Verb, args: &CheckArgs) -> Decision {
    if scope.keyspace() == Some(SYSTEM) {
        return Decision::plain(false, "only root may use the keyspace system");
    }
    if verb == Verb::Read && matches!(scope, Scope::Services | Scope::Nodes | Scope::Sessions) {
        let opener = if *scope == Scope::Sessions { scope } else { &Scope::Services };
        let reason =
            format!("every user may read {scope}, and anonymous callers with a grant to read {opener}");
        return Decision::plain(args.name != ANONYMOUS_ROLE || policy.allows_some(opener, verb), &reason);
    }
    let (mut key, range_end) = args.range.bounds();
    if args.range.is_single() && matches!(scope, Scope::Services | Scope::Hosts) {
        key = key.to_ascii_lowercase().into();
    }
    let (is_allowed, mut rules) = (policy.allows(scope, verb, &key, &range_end), rules_in(policy, scope));
    if is_allowed && args.range.is_single() {
        rules.retain(|rule| rule.allows(scope, verb, &key));
    }
    let (name, keys) = (&args.name, role::describe_range(&key, &range_end));
    if let Some(keyspace) = scope.keyspace().filter(|_| !is_allowed && args.range.is_single())
        && policy.acl_in(keyspace).next().is_some()
        && redis_store::allows_key(&KeyspaceRights::of(policy, keyspace), verb, &key)
    {
        let reason = format!("one of these ACL rules lets {name} {verb} {keys} in {scope}");
        return Decision { is_allowed: true, reason, rules: policy.acl_in(keyspace).cloned().collect() };
    }
    let subject = if is_allowed { "these permissions let" } else { "no permission lets" };
    let note = match scope {
        Scope::Resources if !is_allowed => {
            "; `althing resource list` shows the roles that a resource names itself"
        }
        Scope::Hosts if !is_allowed => {
            "; a permission to routes without a scope also covers the hosts that nobody else has"
        }
        _ => "",
    };
    Decision { is_allowed, reason: format!("{subject} {name} {verb} {keys} in {scope}{note}"), rules }
}

fn decide_command(policy: &Policy, scope: &Scope, args: &CheckArgs) -> Result<Decision, Failure> {
    let words: Vec<&[u8]> = args.range.key.split_whitespace().map(str::as_bytes).collect();
    let Some(keyspace) = scope.keyspace().filter(|_| args.range.is_single() && !words.is_empty()) else {
        return Err(Failure::new("run takes one Redis command, in quotes")
            .next("althing --keyspace redis auth check USER run 'GET key'"));
    };
    let granted = KeyspaceRights::of(policy, keyspace);
    if args.name == ANONYMOUS_ROLE && granted.permissions.is_empty() {
        return Ok(Decision::plain(false, "anonymous callers have no permission in this keyspace"));
    }
    let refusal = redis_store::refusal_of(&granted, &words).map_err(|error| Failure::new(error.0))?;
    let about_commands = policy.denials_in(keyspace).chain(policy.acl_in(keyspace));
    let rules = rules_in(policy, scope).into_iter().chain(about_commands.cloned()).collect();
    Ok(Decision {
        is_allowed: refusal.is_none(),
        reason: refusal.unwrap_or_else(|| format!("{} may run it in {scope}", args.name)),
        rules,
    })
}

fn rules_in(policy: &Policy, scope: &Scope) -> Vec<Rule> {
    let holds = |rule: &&Rule| {
        [Verb::Read, Verb::Write].into_iter().any(|verb| rule.range(scope, verb) != KeyRange::Empty)
    };
    policy.rules.iter().filter(holds).cloned().collect()
}

impl Decision {
    fn plain(is_allowed: bool, reason: &str) -> Decision {
        Decision { is_allowed, reason: reason.to_owned(), rules: Vec::new() }
    }
}
