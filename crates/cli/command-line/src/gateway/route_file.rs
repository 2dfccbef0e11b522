//! Reads a file of routes: `routes:` with a list, a bare list, or a single route, in YAML or JSON.

use std::path::Path;

use gateway_proxy::route::{FIELDS, FieldKind, Route, Spec};
use report::input;
use serde_json::Value;

use crate::failure::Failure;
use config::yaml::{self, Node};

pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;
const HEADER_FIELDS: [&str; 4] = ["request_headers", "response_headers", "add_headers", "add_headers_always"];

/// # Errors
/// The file cannot be read, has another shape, or holds an invalid route.
pub fn read(path: &Path) -> Result<Vec<Spec>, Failure> {
    let text = match path.as_os_str() == "-" {
        true => input::read_bytes(std::io::stdin(), FILE_BYTES_MAX).and_then(|bytes| input::decode(&bytes)),
        false => input::read_text_file(path, FILE_BYTES_MAX),
    };
    let text = text.map_err(|error| Failure::new(format_args!("cannot read {}: {error}", path.display())))?;
    parse(&text)
        .and_then(|routes| check(&text, routes))
        .map_err(|why| Failure::new(format_args!("{}: {why}", path.display())))
}

/// Names the line of the first field at fault, or that of its route.
fn check(text: &str, routes: Vec<Spec>) -> Result<Vec<Spec>, String> {
    for (index, spec) in routes.iter().enumerate() {
        let Err(error) = Route::parse(spec) else { continue };
        let lines = yaml::lines_of_item(text, "routes", index);
        let line = lines.get(&error.field).or(lines.values().min()).map(|line| format!("line {line}: "));
        let name = spec
            .get("name")
            .filter(|_| error.field != "name")
            .map_or(format!("number {}", index + 1), Value::to_string);
        return Err(format!("{}route {name}: {error}", line.unwrap_or_default()));
    }
    Ok(routes)
}

fn parse(text: &str) -> Result<Vec<Spec>, String> {
    let routes = match yaml::parse(text)? {
        Node::List(routes) => routes,
        Node::Map(entries) if entries.iter().any(|(key, _)| key == "routes") => listed(entries)?,
        route @ Node::Map(_) => vec![route],
        Node::Null | Node::Scalar(_) => return Err("expected `routes:` with a list of routes".to_owned()),
    };
    let numbered = |(route, number)| spec(route).map_err(|why| format!("route number {number}: {why}"));
    routes.into_iter().zip(1..).map(numbered).collect()
}

/// The other keys that `route list --json` and `route import --json` print are allowed, so that their output can be applied.
fn listed(mut entries: Vec<(String, Node)>) -> Result<Vec<Node>, String> {
    entries.retain(|(key, _)| !["revision", "gateway_flags", "findings"].contains(&key.as_str()));
    if let Some((other, _)) = entries.iter().find(|(key, _)| key != "routes") {
        return Err(format!("{other}: unknown field beside routes"));
    }
    match <[_; 1]>::try_from(entries) {
        Ok([(_, Node::List(routes))]) => Ok(routes),
        Ok(_) => Err("routes: expected a list".to_owned()),
        Err(_) => Err("routes: is given twice".to_owned()),
    }
}

fn spec(route: Node) -> Result<Spec, String> {
    let Node::Map(entries) = route else {
        return Err("expected fields such as `name:` and `service:`".to_owned());
    };
    let mut spec = Spec::new();
    for (name, node) in entries {
        if spec.insert(name.clone(), value(&name, node)).is_some() {
            return Err(format!("{name}: is given twice"));
        }
    }
    Ok(spec)
}

/// Scalars keep their spelling, so that a tag `1.10` or `no` stays what it is.
fn value(name: &str, node: Node) -> Value {
    match (node, FIELDS.iter().find(|field| field.name == name)) {
        (Node::Null, _) => Value::Null,
        (Node::Scalar(scalar), Some(field)) if field.kind == FieldKind::Switch => field.value(&scalar.typed),
        (Node::Scalar(scalar), Some(field)) => field.value(&scalar.text),
        (Node::Scalar(scalar), None) => scalar.text.into(),
        (Node::List(items), _) => {
            let spread = |item| match item {
                Node::Map(entries) => pairs(name, entries),
                other => vec![value(name, other)],
            };
            items.into_iter().flat_map(spread).collect()
        }
        (Node::Map(entries), _) => pairs(name, entries).into(),
    }
}

/// Header rules and weights may be written as mappings. Any other stays one, for validation to refuse.
fn pairs(field: &str, entries: Vec<(String, Node)>) -> Vec<Value> {
    let pair = |(key, node)| match (field, node) {
        ("split" | "backends" | "types", Node::Scalar(weight)) => format!("{key}={}", weight.text).into(),
        (_, Node::Scalar(value)) if HEADER_FIELDS.contains(&field) => format!("{key}: {}", value.text).into(),
        (_, Node::Null) if HEADER_FIELDS.contains(&field) => format!("{key}:").into(),
        _ => Spec::new().into(),
    };
    entries.into_iter().map(pair).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_shape_of_file_gives_the_same_route() {
        let expected =
            json!([{ "name": "007", "tag": "1.10", "retries": 1, "cache": true, "host": ["a", "b"] }]);
        let fields = "name: 007, tag: 1.10, retries: 1, cache: yes, host: [a, b]";
        let listed = json!({ "revision": 3, "routes": expected }).to_string();
        for text in
            [format!("{{{fields}}}"), format!("- {{{fields}}}"), format!("routes:\n- {{{fields}}}"), listed]
        {
            assert_eq!(json!(parse(&text).unwrap()), expected, "{text}");
        }
    }

    #[test]
    fn headers_and_weights_may_be_mappings() {
        let routes =
            parse("{split: {a: 9, b: 1}, request_headers: [{A: 1.0}, 'B: 2'], response_headers: {C: }}");
        let expected = json!([{ "split": ["a=9", "b=1"], "request_headers": ["A: 1.0", "B: 2"], "response_headers": ["C:"] }]);
        assert_eq!(json!(routes.unwrap()), expected);
    }

    #[test]
    fn an_invalid_field_is_named_with_its_line() {
        for text in [
            "routes:\n- name: a\n  docroot: /srv",
            "- {name: b, service: b}\n- name: a\n  docroot: /srv",
            "\nname: a\ndocroot: /srv",
        ] {
            let error = check(text, parse(text).unwrap()).unwrap_err();
            assert!(error.starts_with("line 3: route \"a\": docroot: unknown field"), "{error}");
        }
    }

    #[test]
    fn a_field_that_would_be_lost_is_refused() {
        assert_eq!(parse("- {name: a, name: b}").unwrap_err(), "route number 1: name: is given twice");
        assert_eq!(parse("routes: []\nservice: a").unwrap_err(), "service: unknown field beside routes");
    }
}
