//! The operations of a transaction as flags. Their order matters, which clap's derived parsers do not keep.

use std::collections::BTreeMap;

use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use types::ColdSort;

use crate::client::lock::guard::Guard;

/// Each flag's name, the name of its value, and its help.
const FLAGS: &[(&str, &str, &str)] = &[
    ("sql", "RESOURCE: STATEMENT", "Run one SQL statement in a database"),
    ("param", "VALUE", "Bind the next placeholder of the preceding --sql ($1 in PostgreSQL, ? in MySQL)"),
    ("type", "TYPE", "Bind the preceding --param as this type, such as decimal, bigint or json"),
    ("rows", "N", "Abort unless the preceding --sql matches exactly N rows"),
    ("call", "RESOURCE: JSON", "Send a payload to an HTTP service"),
    ("put", "KEY=VALUE", "Write a key"),
    ("get", "KEY", "Read a key"),
    ("del", "KEY", "Delete a key"),
    ("check", "KEY=VALUE", "Abort unless the key has this value"),
    ("absent", "KEY", "Abort if the key exists"),
    ("guard", "NAME:FENCE", "Commit only while this lock is held with this fence"),
    ("publish", "TOPIC=MESSAGE", "If the transaction commits, deliver a message to a topic's subscribers"),
    ("message-key", "KEY", "Order the preceding --publish only among the messages with this key"),
    ("content-type", "TYPE", "Send the preceding --publish with this Content-Type"),
    (
        "publish-stream",
        "KEY=MESSAGE",
        "If the transaction commits, add a message to a Redis stream, by default in the keyspace redis",
    ),
    ("max-len", "N", "Let the stream of the preceding --publish-stream keep only its last N entries"),
    ("publish-list", "KEY=MESSAGE", "If the transaction commits, append a message to a Redis list, likewise"),
    ("message-header", "NAME=VALUE", "Add a header to the preceding --publish or --publish-stream"),
    ("message-encoding", "base64", "Decode the preceding message, and deliver its bytes"),
    ("in", "KEYSPACE", "Use this keyspace for the keys that follow [default: --keyspace, or default]"),
];

/// The fields of one operation. They stay JSON text, so that numbers keep their digits.
pub type Operation = BTreeMap<String, Box<RawValue>>;

/// Operations in the API's form.
#[derive(Clone, Debug, Default, serde::Deserialize)]
pub struct Operations(Vec<Operation>);

impl Operations {
    pub fn append(&mut self, more: &Operations) {
        self.0.extend_from_slice(&more.0);
    }

    /// With `keyspace` in the key operations that name none.
    pub fn in_keyspace(&self, keyspace: Option<&str>) -> Vec<Operation> {
        let mut operations = self.0.clone();
        for operation in &mut operations {
            let is_for_topic = operation.contains_key("publish")
                && operation.get("to").is_none_or(|to| to.get() == r#""topic""#);
            if let (Some(keyspace), None, None, false) =
                (keyspace, operation.get("resource"), operation.get("keyspace"), is_for_topic)
            {
                operation.extend([field("keyspace", keyspace)]);
            }
        }
        operations
    }

    fn parse<'f>(flags: impl IntoIterator<Item = (&'f str, &'f str)>) -> Result<Operations, String> {
        let mut operations = Operations::default();
        let mut keyspace = None;
        for (flag, value) in flags {
            let added = match flag {
                "in" => {
                    keyspace = Some(value);
                    Ok(())
                }
                "param" | "type" | "rows" => operations.amend_statement(flag, value),
                "max-len" => operations.limit_stream(value),
                "message-key" => operations.amend_message("key", value),
                "content-type" => operations.amend_message("content_type", value),
                "message-header" => operations.add_header(value),
                "message-encoding" => operations.set_encoding(value),
                "sql" | "call" => {
                    resource_operation(flag, value).map(|operation| operations.0.push(operation))
                }
                _ => key_operation(flag, value, keyspace).map(|operation| operations.0.push(operation)),
            };
            added.map_err(|why| format!("--{flag} {why}"))?;
        }
        Ok(operations)
    }

    fn limit_stream(&mut self, value: &str) -> Result<(), String> {
        let is_for_stream =
            |last: &&mut Operation| last.get("to").is_some_and(|to| to.get() == r#""stream""#);
        let publication = self.0.last_mut().filter(is_for_stream).ok_or("must follow --publish-stream")?;
        publication.extend([field("max_len", value.parse::<u64>().map_err(|_| "needs a whole number")?)]);
        Ok(())
    }

    fn amend_message(&mut self, name: &str, value: &str) -> Result<(), String> {
        let is_for_topic = |last: &&mut Operation| last.contains_key("publish") && !last.contains_key("to");
        self.0.last_mut().filter(is_for_topic).ok_or("must follow --publish")?.extend([field(name, value)]);
        Ok(())
    }

    fn last_message(&mut self) -> Result<&mut Operation, &'static str> {
        self.0.last_mut().filter(|last| last.contains_key("publish")).ok_or("must follow a message")
    }

    fn add_header(&mut self, header: &str) -> Result<(), String> {
        let (name, value) = header.split_once('=').ok_or("needs NAME=VALUE")?;
        let message = self.last_message()?;
        let mut headers: Operation =
            message.get("headers").and_then(|it| serde_json::from_str(it.get()).ok()).unwrap_or_default();
        if headers.insert(name.to_owned(), raw(value)).is_some() {
            return Err(format!("names {name} twice"));
        }
        message.extend([field("headers", headers)]);
        Ok(())
    }

    fn set_encoding(&mut self, encoding: &str) -> Result<(), String> {
        if encoding != "base64" {
            return Err("must be base64".to_owned());
        }
        let message = self.last_message()?;
        let text = message.remove("message").ok_or("is given twice for one message")?;
        message.insert("message_base64".to_owned(), text);
        Ok(())
    }

    fn amend_statement(&mut self, flag: &str, value: &str) -> Result<(), String> {
        let statement =
            self.0.last_mut().filter(|last| last.contains_key("sql")).ok_or("must follow --sql")?;
        let list = |name| -> Vec<Box<RawValue>> {
            statement.get(name).and_then(|list| serde_json::from_str(list.get()).ok()).unwrap_or_default()
        };
        let (mut params, mut types) = (list("params"), list("types"));
        match flag {
            "rows" => {
                statement.extend([field("rows", value.parse::<u64>().map_err(|_| "needs a whole number")?)])
            }
            "param" => params.push(raw(value)),
            _ => {
                let (last, earlier) = params.split_last_mut().ok_or("must follow --param")?;
                if value.eq_ignore_ascii_case("json") || value.eq_ignore_ascii_case("jsonb") {
                    let document = serde_json::from_str(last.get()).and_then(RawValue::from_string);
                    let document =
                        document.map_err(|error| format!("{value} needs JSON in --param: {error}"))?;
                    *last = raw(Operation::from([field("$json", document)]));
                }
                types.resize(earlier.len(), Box::default());
                types.push(raw(value));
                statement.extend([field("types", types)]);
            }
        }
        statement.extend([field("params", params)]);
        Ok(())
    }
}

fn raw(value: impl Serialize) -> Box<RawValue> {
    to_raw_value(&value).expect("values have only text keys")
}

fn field(name: &str, value: impl Serialize) -> (String, Box<RawValue>) {
    (name.to_owned(), raw(value))
}

fn resource_operation(flag: &str, value: &str) -> Result<Operation, String> {
    let parts = value.split_once(':').map(|(resource, rest)| (resource.trim(), rest.trim()));
    let (resource, rest) = parts
        .filter(|(resource, _)| !resource.contains(char::is_whitespace))
        .ok_or("must start with a resource's name and a colon")?;
    if flag == "sql" {
        return Ok([field("resource", resource), field("sql", rest)].into());
    }
    let payload: &RawValue =
        serde_json::from_str(rest).map_err(|error| format!("needs JSON after the colon: {error}"))?;
    Ok([field("resource", resource), field("payload", payload)].into())
}

fn key_operation(flag: &str, text: &str, keyspace: Option<&str>) -> Result<Operation, String> {
    let mut operation: Operation = match flag {
        "get" => [field("get", text)].into(),
        "del" => [field("delete", text)].into(),
        "absent" => [field("check", text), field("value", ())].into(),
        "guard" => {
            let Guard { name, fence } = text.parse::<Guard>()?;
            [field("guard", name), field("fence", fence)].into()
        }
        "publish" => {
            let (topic, message) = text.split_once('=').ok_or("needs TOPIC=MESSAGE")?;
            return Ok([field("publish", topic), field("message", message)].into());
        }
        "publish-stream" | "publish-list" => {
            let (key, message) = text.split_once('=').ok_or("needs KEY=MESSAGE")?;
            [
                field("publish", key),
                field("to", flag.trim_start_matches("publish-")),
                field("message", message),
            ]
            .into()
        }
        _ => {
            let (key, value) = text.split_once('=').ok_or("needs KEY=VALUE")?;
            [field(flag, key), field("value", value)].into()
        }
    };
    if let Some(keyspace) = keyspace {
        operation.extend([field("keyspace", keyspace)]);
    }
    Ok(operation)
}

impl Args for Operations {
    fn augment_args(command: Command) -> Command {
        command.args(FLAGS.iter().map(|&(name, value_name, help)| {
            let flag = Arg::new(name).long(name).value_name(value_name).help(help).action(ArgAction::Append);
            flag.allow_hyphen_values(name == "param").help_heading("Operations, each repeatable")
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Operations::augment_args(command)
    }
}

impl FromArgMatches for Operations {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Operations, clap::Error> {
        let mut given = Vec::new();
        for &(name, ..) in FLAGS {
            let values = matches.get_many::<String>(name).into_iter().flatten();
            let positions = matches.indices_of(name).into_iter().flatten();
            given.extend(positions.zip(values).map(|(position, value)| (position, (name, value.as_str()))));
        }
        given.cold_sort();
        Operations::parse(given.into_iter().map(|(_, flag)| flag))
            .map_err(|why| clap::Error::raw(ErrorKind::InvalidValue, why + "\n"))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Operations::from_arg_matches(matches).map(|operations| *self = operations)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn flags_apply_to_what_precedes_them() {
        let line = "tx|--put|a=1=2|--sql|pg: SELECT $1::int|--param|-5|--rows|1|--in|other|--absent|b|--publish|t=m|--message-key|k|--publish-list|l=m";
        assert_eq!(
            json!(parse(line).unwrap().in_keyspace(Some("mine"))),
            json!([
                { "keyspace": "mine", "put": "a", "value": "1=2" },
                { "resource": "pg", "sql": "SELECT $1::int", "params": ["-5"], "rows": 1 },
                { "keyspace": "other", "check": "b", "value": null },
                { "publish": "t", "message": "m", "key": "k" },
                { "keyspace": "other", "publish": "l", "to": "list", "message": "m" },
            ])
        );
    }

    #[test]
    fn misplaced_and_malformed_flags_are_refused() {
        for (line, reason) in [
            ("tx|--put|a=1|--rows|1", "must follow --sql"),
            ("tx|--sql|SELECT 1::int", "a resource's name"),
            ("tx|--call|pay: {", "needs JSON"),
            ("tx|--put|a", "KEY=VALUE"),
            ("tx|--put|a=1|--message-header|a=1", "must follow a message"),
            ("tx|--publish|t=m|--message-header|a=1|--message-header|a=2", "names a twice"),
            ("tx|--publish|t=m|--message-encoding|hex", "must be base64"),
            ("tx|--guard|jobs", "a colon and its fence"),
            ("tx|--publish-list|l=m|--max-len|5", "must follow --publish-stream"),
            ("tx|--publish-list|l=m|--message-key|k", "must follow --publish"),
        ] {
            assert!(parse(line).unwrap_err().to_string().contains(reason), "{line}");
        }
    }

    fn parse(line: &str) -> Result<Operations, clap::Error> {
        Operations::from_arg_matches(
            &Operations::augment_args(Command::new("tx")).get_matches_from(line.split('|')),
        )
    }
}
