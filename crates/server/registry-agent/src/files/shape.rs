//! From a block of a file to the JSON that the API takes, and from the API's errors back to lines.
//!
//! Consul decodes files loosely: `"80"` is a number and `80` a string where one is expected, one value is a list of one, and so on.

use serde_json::{Map, Value};

use super::syntax::{Content, LineError, Node};

const NUMBERS_AND_BOOLEANS: [&str; 9] = [
    "port",
    "passing",
    "warning",
    "successbeforepassing",
    "failuresbeforecritical",
    "enabletagoverride",
    "tlsskipverify",
    "grpcusetls",
    "disableredirects",
];
const DURATIONS: [&str; 4] = ["interval", "timeout", "ttl", "deregistercriticalserviceafter"];

pub(super) fn normalise(key: &str) -> String {
    key.replace('_', "").to_ascii_lowercase()
}

impl Node {
    /// The elements of a list, or else the value itself.
    pub fn items(&self) -> &[Node] {
        match &self.content {
            Content::List(items) => items,
            Content::Scalar(Value::Null) => &[],
            _ => std::slice::from_ref(self),
        }
    }

    pub fn text(&self) -> Result<String, LineError> {
        match &self.content {
            Content::Scalar(Value::String(text)) => Ok(text.clone()),
            Content::Scalar(Value::Null) => Ok(String::new()),
            Content::Scalar(other) => Ok(other.to_string()),
            _ => Err((self.line, "expected a string".to_owned())),
        }
    }

    pub fn texts(&self) -> Result<Vec<String>, LineError> {
        self.items().iter().map(Node::text).collect()
    }

    /// A map whose keys are the user's own.
    pub fn map<T: Into<Value>>(&self, value: fn(&Node) -> Result<T, LineError>) -> Result<Value, LineError> {
        self.fields()?.into_iter().map(|(key, node)| Ok((key.clone(), value(node)?))).collect()
    }

    /// A service, a check, or a block within one. Every `check` and `checks` goes into one list.
    pub fn definition(&self) -> Result<Value, LineError> {
        let (mut object, mut seen) = (Map::new(), std::collections::BTreeMap::new());
        for (key, node) in self.fields()? {
            let name = normalise(key);
            let value = match (name.as_str(), &node.content) {
                ("check" | "checks", _) | (_, Content::Scalar(Value::Null)) => continue,
                ("tags" | "args" | "scriptargs", _) => node.texts()?.into(),
                ("name" | "id" | "serviceid" | "notes", _) => node.text()?.into(),
                ("meta", _) => node.map(Node::text)?,
                ("header", _) => node.map(Node::texts)?,
                // The API would read a number as nanoseconds.
                (name, _) if DURATIONS.contains(&name) => node.text()?.into(),
                (name, Content::Scalar(value)) if NUMBERS_AND_BOOLEANS.contains(&name) => {
                    let text = node.text()?.to_ascii_lowercase();
                    serde_json::from_str(text.trim_end_matches(".0")).unwrap_or_else(|_| value.clone())
                }
                (_, Content::Scalar(value)) => value.clone(),
                (_, Content::List(_)) if node.fields().is_err() => node.texts()?.into(),
                // Their content is not supported, so only their presence counts.
                ("connect" | "proxy", _) => {
                    node.map(|inner| Ok(!matches!(inner.text().as_deref(), Ok("" | "false"))))?
                }
                _ => node.definition()?,
            };
            if let Some(first) = seen.insert(name, node.line) {
                return Err((node.line, format!("{key} is already set on line {first}")));
            }
            object.insert(key.clone(), value);
        }
        let checks = self.checks();
        if !checks.is_empty() {
            object.insert(
                "checks".to_owned(),
                checks.into_iter().map(Node::definition).collect::<Result<_, _>>()?,
            );
        }
        Ok(object.into())
    }

    /// The line of the field that a message such as `Checks[1].Interval: …` names, or of the nearest block around it.
    pub fn line_of(&self, message: &str) -> usize {
        let mut node = self;
        for step in message.split(": ").next().unwrap_or_default().split('.') {
            let found = match step
                .strip_prefix("Checks[")
                .and_then(|rest| rest.strip_suffix(']')?.parse::<usize>().ok())
            {
                Some(index) => node.checks().get(index).copied(),
                None => node.named(&normalise(step)).next(),
            };
            let Some(inner) = found else { break };
            node = inner;
        }
        node.line
    }

    fn checks(&self) -> Vec<&Node> {
        let all = self.named("check").chain(self.named("checks")).flat_map(Node::items);
        all.filter(|check| !check.fields().is_ok_and(|fields| fields.is_empty())).collect()
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &Node> {
        let fields = self.fields().unwrap_or_default().into_iter();
        fields.filter(move |(key, _)| normalise(key) == name).map(|(_, node)| node)
    }

    /// Converters from HCL to JSON put each block into a list.
    fn fields(&self) -> Result<Vec<&(String, Node)>, LineError> {
        let mut all = Vec::new();
        for item in self.items() {
            let Content::Object(fields) = &item.content else {
                return Err((item.line, "expected a block in { }".to_owned()));
            };
            all.extend(fields);
        }
        Ok(all)
    }
}
