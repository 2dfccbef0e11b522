//! What a member reports about its own health.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that needs an operator. It lasts as long as it is reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Condition {
    /// Its kind, in snake case, such as `disk_full`. It is a label of a metric, so it comes from a fixed set.
    pub name: String,
    /// How urgent it is.
    pub severity: Severity,
    /// The keyspace that it concerns, if it concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// The service, saga or transaction that it concerns, if it concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<ConditionSubject>,
    /// The gateway's route that fails because of it, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<String>,
    /// What is wrong. Readers add the member's name.
    pub cause: String,
    /// What to do about it.
    pub advice: String,
    /// Set if not every user may read the fields above. It travels only between members: [`Condition::redact`] removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub restriction: Option<Box<Restriction>>,
}

/// Who may read the names in a condition, and what the other users read instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// The scope of permissions in which a reader needs `name`. `None` admits only `root`.
    pub scope: Option<String>,
    /// The route, saga or resource.
    pub name: String,
    /// The cause without names.
    pub cause: String,
    /// The advice without names, if that differs.
    pub advice: Option<String>,
}

/// The thing that a condition concerns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConditionSubject {
    /// `service`, `saga`, `transaction`, `delivery`, `fork`, or `lock`, whose id is its keyspace.
    pub kind: String,
    /// Its name or id. It is empty if the reader may not see it.
    pub id: String,
}

/// How urgent a condition is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Clients are served, but may not be for long.
    Warning,
    /// Clients are refused, or data is at risk.
    Critical,
}

/// The requests that one service has answered since the member started.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Requests {
    /// The service or protocol.
    pub service: String,
    /// All of them.
    pub count: u64,
    /// Those that failed for the server's reasons: no leader, a timeout, a quota. A client's own mistakes are not counted.
    pub errors: u64,
    /// Those that failed for any reason, including rejections. Releases up to 0.7.0 do not report it.
    #[serde(default)]
    pub all_errors: u64,
    /// The time that they took, in all.
    pub seconds: f64,
}

/// What the clients of one service have met in the last two minutes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Symptoms {
    /// The service or protocol.
    pub service: String,
    /// How long its oldest request was seen to wait. A client that blocks on purpose does not count.
    pub longest_wait_seconds: u64,
    /// What that request waited for.
    pub waited_for: Option<String>,
    /// Its most frequent error of the server's, or refusal of credentials.
    pub commonest_error: Option<String>,
    /// How often that was answered.
    pub commonest_error_count: u64,
}

impl Condition {
    /// Clients are served, but may not be for long.
    pub fn warning(name: &'static str, cause: impl ToString, advice: impl ToString) -> Condition {
        let (cause, advice) = (cause.to_string(), advice.to_string());
        Condition {
            name: name.to_owned(),
            severity: Severity::Warning,
            keyspace: None,
            subject: None,
            route: None,
            cause,
            advice,
            restriction: None,
        }
    }

    /// Clients are refused, or data is at risk.
    pub fn critical(name: &'static str, cause: impl ToString, advice: impl ToString) -> Condition {
        Condition { severity: Severity::Critical, ..Condition::warning(name, cause, advice) }
    }

    /// Says which keyspace it concerns, for the metric's label. The cause should name the keyspace too.
    #[must_use]
    pub fn in_keyspace(self, keyspace: &str) -> Condition {
        Condition { keyspace: Some(keyspace.to_owned()), ..self }
    }

    /// Says which service, saga or transaction it concerns, so that the dashboard can link to it.
    #[must_use]
    pub fn about(self, kind: &'static str, id: &str) -> Condition {
        Condition { subject: Some(ConditionSubject { kind: kind.to_owned(), id: id.to_owned() }), ..self }
    }

    /// Adds names to the cause that only `root` may read, such as those of the users' topics, or an error's text.
    #[must_use]
    pub fn naming(mut self, names: String) -> Condition {
        let named = format!("{} ({names})", self.cause);
        let public_cause = std::mem::replace(&mut self.cause, named);
        self.for_root(public_cause)
    }

    /// Shows its cause only to `root`. Other users read `public_cause`.
    #[must_use]
    pub fn for_root(self, public_cause: impl ToString) -> Condition {
        let cause = public_cause.to_string();
        let restriction = Restriction { scope: None, name: String::new(), cause, advice: None };
        Condition { restriction: Some(Box::new(restriction)), ..self }
    }

    /// The same, but users who may read `name` in `scope` get its cause too. An empty name needs all of the scope.
    #[must_use]
    pub fn for_readers(self, scope: &str, name: &str, public_cause: impl ToString) -> Condition {
        let (scope, name, cause) = (Some(scope.to_owned()), name.to_owned(), public_cause.to_string());
        Condition { restriction: Some(Box::new(Restriction { scope, name, cause, advice: None })), ..self }
    }

    /// Replaces the advice too, for the users who get the public cause.
    #[must_use]
    pub fn with_public_advice(mut self, advice: &str) -> Condition {
        if let Some(restriction) = &mut self.restriction {
            restriction.advice = Some(advice.to_owned());
        }
        self
    }

    /// Prepares it for one reader, who gets its restricted names only if `may_read` says so.
    pub fn redact(&mut self, may_read: impl FnOnce(&Restriction) -> bool) {
        let Some(restriction) = self.restriction.take().filter(|it| !may_read(it)) else { return };
        let Restriction { cause, advice, .. } = *restriction;
        (self.cause, self.route) = (cause, None);
        if let Some(advice) = advice {
            self.advice = advice;
        }
        // The ids of the other kinds are services and keyspaces, which every user may list.
        if let Some(subject) = self.subject.as_mut().filter(|it| matches!(&*it.kind, "saga" | "transaction"))
        {
            subject.id.clear();
        }
    }

    /// Says which route of the gateway fails because of it, so that the dashboard shows the route's errors as its effect.
    #[must_use]
    pub fn failing_route(self, route: &str) -> Condition {
        Condition { route: Some(route.to_owned()), ..self }
    }
}

impl Severity {
    /// As JSON and metrics spell it.
    pub fn word(self) -> &'static str {
        match self {
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restricted_name_reaches_only_its_readers_also_by_way_of_another_member() {
        let own = Condition::warning("stuck", "saga order-7 hangs", "show order-7")
            .about("saga", "order-7")
            .failing_route("order-7")
            .for_readers("sagas", "order-7", "a saga hangs")
            .with_public_advice("list them");
        let shown = |may_read| {
            let mut sent: Condition = serde_json::from_str(&serde_json::to_string(&own).unwrap()).unwrap();
            sent.redact(|_| may_read);
            sent
        };
        assert_eq!(shown(true), Condition { restriction: None, ..own.clone() });
        assert_eq!(shown(false), Condition::warning("stuck", "a saga hangs", "list them").about("saga", ""));
    }
}
