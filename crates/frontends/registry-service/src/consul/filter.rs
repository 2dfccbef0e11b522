//! `?filter=` and `?node-meta=`: which records a list keeps.

mod expression;
mod parser;
mod schema;

use std::collections::BTreeMap;

use registry_catalog::Node;
use serde_json::Value;
use service_kit::ApiError;

use self::expression::Expression;
use self::parser::parse;
pub(super) use self::schema::Schema;
use super::call::Call;

/// A request's conditions on records.
pub(super) struct Filter {
    schema: Schema,
    expression: Option<Expression>,
    node_meta: BTreeMap<String, String>,
}

impl Filter {
    pub fn of(call: &Call<'_>, schema: Schema) -> Result<Filter, ApiError> {
        let pairs = call.params("node-meta").map(|text| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        });
        // Consul takes the last value of a key.
        let node_meta = pairs.collect();
        let text = call.param("filter").filter(|text| !text.trim().is_empty());
        let expression = text.map(|text| compile(text, schema)).transpose();
        let expression = expression.map_err(|reason| ApiError::invalid(format_args!("filter: {reason}")))?;
        Ok(Filter { schema, expression, node_meta })
    }

    pub fn has_expression(&self) -> bool {
        self.expression.is_some()
    }

    pub fn keeps_node(&self, node: &Node) -> bool {
        self.node_meta.iter().all(|(key, value)| node.meta.get(key) == Some(value))
    }

    pub fn keeps(&self, record: &Value) -> bool {
        self.expression.as_ref().is_none_or(|expression| expression.holds(record, self.schema.record()))
    }

    /// The records to keep, in Consul's order.
    pub fn apply(&self, records: impl IntoIterator<Item = Value>) -> Vec<Value> {
        let mut kept: Vec<Value> = records.into_iter().filter(|record| self.keeps(record)).collect();
        kept.sort_by_cached_key(|record| {
            let names = self.schema.order().iter().filter_map(|name| record.pointer(name)?.as_str());
            Vec::from_iter(names.map(str::to_lowercase))
        });
        kept
    }
}

fn compile(text: &str, schema: Schema) -> Result<Expression, String> {
    let expression = parse(text)?;
    expression.check(schema.record())?;
    Ok(expression)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn expressions_select_as_in_consul() {
        let record = json!({
            "Service": { "Tags": ["v1", "a b"], "Port": 80, "Meta": { "env-name": "prod" }, "ID": "web-1" },
            "Checks": [{ "Status": "passing" }, { "Status": "warning" }],
        });
        for (text, expected) in [
            (r#""a b" in Service.Tags"#, true),
            ("v2 not in Service.Tags and Service.Port == 80", true),
            (r#"Service.Meta["env-name"] != `prod`"#, false),
            ("Service.Meta.missing is empty", true),
            ("Service.Tags is not empty and not (Service.Port == 80 or Service.Port == 81)", false),
            ("Service.Port == 1 and Service.Port == 2 or Service.Port == 80", true),
            (r#"Service.ID matches "^web-\\d$""#, true),
            ("Service.ID not contains eb", false),
            ("Checks.Status == warning", true),
            ("Checks.Status == critical", false),
            ("Service.Connect.Native == F and Service.Proxy.LocalServicePort == 0", true),
            ("Service.Proxy.Upstreams.DestinationName != db", false),
            ("Service.TaggedAddresses.wan.Port == 0", false),
            ("Service.Meta.missing matches `.*`", false),
            ("Service.Port == `0x50`", true),
        ] {
            assert_eq!(judge(text, &record), Some(expected), "{text}");
        }
    }

    #[test]
    fn whole_selectors_and_their_types_are_checked() {
        let record = json!({ "Service": { "Tags": ["canary"], "Port": 80, "Meta": {} } });
        for (text, expected) in [
            ("Servce.Port == 80", None),
            ("canary not in Service.Tag", None),
            ("Service.Tags != canary", None),
            ("Service.Port == eighty", None),
            ("Service.Meta.env == ``", Some(false)),
        ] {
            assert_eq!(judge(text, &record), expected, "{text}");
        }
    }

    #[test]
    fn malformed_and_oversized_expressions_are_refused() {
        let deep = format!("{}a == b{}", "(".repeat(100), ")".repeat(100));
        let long = "a == b and ".repeat(1000);
        for text in [
            "not a valid expression((",
            "a ==",
            "a == \"b",
            "a = b",
            "a == b c",
            "a matches `(`",
            "é",
            &deep,
            &long,
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    /// `None` if the filter is refused.
    fn judge(text: &str, record: &Value) -> Option<bool> {
        let schema = Schema::ServiceHealth;
        Some(compile(text, schema).ok()?.holds(record, schema.record()))
    }
}
