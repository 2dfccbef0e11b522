//! Where a route can hold a secret. Readers get [`HIDDEN`] in its place, and a route that is written back so keeps the secret.
//!
//! What a route sends to its clients is no secret, so redirects, bodies and the headers of responses are shown.

use secret::{HIDDEN, SecretUrl};
use serde_json::Value;

use crate::rules::{Pattern, join_words, split_words};
use crate::site::HASH_SCHEMES;
use crate::template::{Part, Template};
use crate::{InvalidRoute, Spec};

/// Makes a value of a field fit to be shown; `None` if it holds no secret. The second argument is the variables that reach a secret header.
type Hide = fn(&str, &[String]) -> Option<String>;

const SECRET_FIELDS: [(&str, Hide); 5] = [
    ("request_headers", |line, _| hide_header(line)),
    ("basic_auth_users", |line, _| hide_password(line)),
    ("auth_url", |url, _| hide_url(url)),
    ("auth_path", |path, _| hide_query(path)),
    ("rules", hide_rule),
];

/// Headers with a standard meaning that is no credential. Any other may be one, as `X-Api-Key` is.
const PUBLIC_HEADERS: [&str; 17] = [
    "accept",
    "accept-encoding",
    "accept-language",
    "cache-control",
    "content-type",
    "forwarded",
    "host",
    "origin",
    "referer",
    "upgrade",
    "user-agent",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-prefix",
    "x-forwarded-proto",
    "x-real-ip",
];

/// A stored route as it may be shown.
pub fn hide(mut spec: Spec) -> Spec {
    let variables = secret_variables(&spec);
    for (field, hide) in SECRET_FIELDS {
        for text in texts_mut(spec.get_mut(field)) {
            if let Some(shown) = hide(text, &variables) {
                *text = shown;
            }
        }
    }
    spec
}

/// Puts the secrets of the `stored` route into the values of `spec` that are as [`hide`] shows them.
///
/// # Errors
/// A placeholder stands for no stored secret, or it is not clear for which.
pub fn restore(spec: &mut Spec, stored: Option<&Spec>) -> Result<(), InvalidRoute> {
    let variables = stored.map(secret_variables).unwrap_or_default();
    let own_variables = secret_variables(spec);
    for (field, hide) in SECRET_FIELDS {
        let stored = texts(stored.and_then(|stored| stored.get(field)));
        let given: Vec<String> = texts(spec.get(field)).into_iter().map(str::to_owned).collect();
        let is_placeholder = |text: &str| {
            text.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word == HIDDEN)
                && (hide(text, &variables).is_some() || hide(text, &own_variables).is_some())
        };
        for (position, text) in texts_mut(spec.get_mut(field)).into_iter().enumerate() {
            if !is_placeholder(text) {
                continue;
            }
            let meant: Vec<_> =
                stored.iter().filter(|it| hide(it, &variables).as_ref() == Some(text)).collect();
            let count_in = |values: &[String]| values.iter().filter(|it| *it == text).count();
            // Values that are shown alike are told apart by their order, which says nothing once one is added or removed.
            if meant.len() == count_in(&given) {
                *text = (*meant[count_in(&given[..position])]).to_owned();
            } else if !stored.contains(&text.as_str()) {
                let reason = format!(
                    "{HIDDEN} keeps a stored secret only in a value that is as `althing route show` prints it, as many times; give the real one"
                );
                return Err(InvalidRoute::new(field, reason));
            }
        }
    }
    Ok(())
}

fn texts(value: Option<&Value>) -> Vec<&str> {
    match value {
        Some(Value::Array(items)) => items.iter().filter_map(Value::as_str).collect(),
        other => other.and_then(Value::as_str).into_iter().collect(),
    }
}

fn texts_mut(value: Option<&mut Value>) -> Vec<&mut String> {
    match value {
        Some(Value::Array(items)) => items.iter_mut().flat_map(|item| texts_mut(Some(item))).collect(),
        Some(Value::String(text)) => vec![text],
        _ => Vec::new(),
    }
}

/// The variables in the headers that may be credentials. A rule that sets one may hold the secret, as an imported `map` does.
fn secret_variables(spec: &Spec) -> Vec<String> {
    let headers = texts(spec.get("request_headers")).into_iter().filter_map(|line| line.split_once(':'));
    let parts = headers.filter(|(name, _)| !is_public(name)).flat_map(|(_, value)| parts_of(value));
    parts.filter_map(|part| if let Part::Named(name) = part { Some(name) } else { None }).collect()
}

fn hide_header(line: &str) -> Option<String> {
    let (name, value) = line.split_once(':')?;
    (!is_public(name) && has_constant(value)).then(|| format!("{name}: {HIDDEN}"))
}

/// A hash can be cracked, so it is hidden too. Its scheme stays, so that the line is still valid.
fn hide_password(line: &str) -> Option<String> {
    let (user, hash) = line.split_once(':')?;
    let scheme = HASH_SCHEMES.into_iter().find(|scheme| hash.starts_with(scheme));
    Some(format!("{user}:{}{HIDDEN}", scheme.unwrap_or("$")))
}

fn hide_url(text: &str) -> Option<String> {
    let url = SecretUrl::new(text);
    let shown = url.to_string();
    (shown != text || url.has_placeholder()).then_some(shown)
}

/// For a path with variables. A parameter that only passes variables on is shown.
fn hide_query(target: &str) -> Option<String> {
    let (path, query) = target.split_once('?')?;
    let mut has_secret = false;
    let mut pairs = Vec::new();
    for pair in query.split('&') {
        let (name, value) = pair.split_at(pair.find('=').map_or(0, |at| at + 1));
        // A final `?` of a rewrite drops the request's query.
        let (value, end) = value.strip_suffix('?').map_or((value, ""), |value| (value, "?"));
        let is_secret = has_constant(value);
        has_secret |= is_secret;
        pairs.push(if is_secret { format!("{name}{HIDDEN}{end}") } else { pair.to_owned() });
    }
    has_secret.then(|| format!("{path}?{}", pairs.join("&")))
}

/// Hides what a credential of the request is compared with, the query of a rewrite, and the value of one of `variables`.
fn hide_rule(rule: &str, variables: &[String]) -> Option<String> {
    let mut words = split_words(rule).ok()?;
    let mut has_secret = false;
    let action = match &mut words[..] {
        [first, test, _, action @ ..] if first == "if" && test.starts_with(['-', '!']) => action,
        [first, value, _, operand, action @ ..] if first == "if" => {
            if (may_be_credential(value) && has_constant(operand))
                || (may_be_credential(operand) && has_constant(value))
            {
                let constant = if may_be_credential(value) { operand } else { value };
                *constant = hidden_operand(constant);
                has_secret = true;
            }
            action
        }
        action => action,
    };
    let is_secret = |name: &str| variables.iter().any(|it| it == name.trim_start_matches('$'));
    match action {
        [verb, _, target, ..] if verb == "rewrite" => {
            if let Some(shown) = hide_query(target) {
                *target = shown;
                has_secret = true;
            }
        }
        [verb, name, value] if verb == "set" && is_secret(name) && has_constant(value) => {
            *value = HIDDEN.to_owned();
            has_secret = true;
        }
        _ => {}
    }
    has_secret.then(|| join_words(&words))
}

/// The named groups of a regular expression stay, since other values use them as variables.
fn hidden_operand(operand: &str) -> String {
    let pattern = Pattern::parse(operand);
    let groups = pattern.iter().flat_map(Pattern::names).map(|name| format!("(?<{name}>)"));
    [HIDDEN.to_owned()].into_iter().chain(groups).collect()
}

fn may_be_credential(text: &str) -> bool {
    parts_of(text).iter().any(|part| match part {
        Part::Header(name) => !is_public(name.as_str()),
        Part::Cookie(_) | Part::Argument(_) | Part::Query | Part::Named(_) => true,
        _ => false,
    })
}

fn is_public(header: &str) -> bool {
    PUBLIC_HEADERS.iter().any(|name| name.eq_ignore_ascii_case(header.trim()))
}

/// Whether it has text of its own that could be a secret. One character, such as the 1 of a flag, cannot.
fn has_constant(text: &str) -> bool {
    parts_of(text).iter().any(|part| matches!(part, Part::Text(text) if text.trim().len() > 1))
}

/// Text that is no template, such as a regular expression, is one constant.
fn parts_of(text: &str) -> Vec<Part> {
    Template::parse_body(text).map_or_else(|_| vec![Part::Text(text.to_owned())], |template| template.parts)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Route;

    #[test]
    fn a_route_is_shown_without_its_secrets_and_gets_them_back() {
        for (field, stored, shown) in [
            ("request_headers", "Authorization: Bearer swordfish", "Authorization: xxxxx"),
            ("request_headers", "X-Key:$host swordfish", "X-Key: xxxxx"),
            ("basic_auth_users", "ann:{PLAIN}swordfish", "ann:{PLAIN}xxxxx"),
            ("basic_auth_users", "ann:$apr1$salt$swordfish", "ann:$apr1$xxxxx"),
            ("auth_url", "http://auth/?key=swordfish", "http://auth/?key=xxxxx"),
            ("auth_path", "/auth?for=$uri&key=swordfish", "/auth?for=$uri&key=xxxxx"),
            ("rules", "if $http_x_key != \"sword fish\" return 403", "if $http_x_key != xxxxx return 403"),
            ("rules", "if swordfish = $arg_key break", "if xxxxx = $arg_key break"),
            (
                "rules",
                "if $cookie_a ~ ^swordfish(?<id>.)$ set b $id",
                "if $cookie_a ~ xxxxx(?<id>) set b $id",
            ),
            ("rules", "rewrite ^ /api?key=swordfish? break", "rewrite ^ /api?key=xxxxx? break"),
        ] {
            let [stored, shown] = [stored, shown].map(|value| route(json!({ field: value })));
            assert_eq!(hide(stored.clone()), shown);
            assert!(Route::parse(&stored).and(Route::parse(&shown)).is_ok(), "{shown:?}");
            assert_eq!(restored(shown.clone(), Some(&stored)), Ok(stored));
            assert_eq!(restored(shown, None).unwrap_err().field, field);
        }
    }

    #[test]
    fn a_variable_is_secret_if_a_secret_header_has_it() {
        let with = |key: &str| {
            let rules = [format!("set key {key}"), "set site shop".to_owned()];
            route(json!({ "rules": rules, "request_headers": ["X-Key: $key", "Host: $site"] }))
        };
        assert_eq!(hide(with("swordfish")), with("xxxxx"));
        assert_eq!(restored(with("xxxxx"), Some(&with("swordfish"))), Ok(with("swordfish")));
    }

    #[test]
    fn an_ordinary_route_is_shown_and_written_as_it_is() {
        let spec = route(json!({
            "request_headers": ["Host: shop.test", "X-Forwarded-Proto: https", "X-Id: $request_id", "X-Admin:"],
            "response_headers": "X-Frame-Options: DENY",
            "auth_url": "http://auth/check",
            "rules": ["if $http_user_agent ~ (?i)bot return 403", "if $arg_a = \"\" rewrite ^/(.*) /?q=$1", "return 200 xxxxx"],
        }));
        assert_eq!(hide(spec.clone()), spec);
        assert_eq!(restored(spec.clone(), None), Ok(spec));
    }

    #[test]
    fn secrets_that_are_shown_alike_come_back_only_if_all_are_there() {
        let with = |keys: &[&str]| {
            route(
                json!({ "rules": Vec::from_iter(keys.iter().map(|key| format!("if $arg_key = {key} break"))) }),
            )
        };
        let stored = with(&["first", "second"]);
        assert_eq!(
            restored(with(&["xxxxx", "new", "xxxxx"]), Some(&stored)),
            Ok(with(&["first", "new", "second"]))
        );
        assert!(restored(with(&["xxxxx"]), Some(&stored)).is_err());
    }

    #[test]
    fn an_edited_placeholder_is_refused() {
        let [stored, edited] =
            ["A: Bearer swordfish", "A: Basic xxxxx"].map(|it| route(json!({ "request_headers": it })));
        assert!(restored(edited, Some(&stored)).is_err());
    }

    fn route(fields: Value) -> Spec {
        let mut spec: Spec = serde_json::from_value(fields).unwrap();
        spec.extend([("name".to_owned(), "web".into()), ("service".to_owned(), "web".into())]);
        spec
    }

    fn restored(mut spec: Spec, stored: Option<&Spec>) -> Result<Spec, InvalidRoute> {
        restore(&mut spec, stored).map(|()| spec)
    }
}
