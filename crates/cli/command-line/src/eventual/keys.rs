//! `althing get`, `put` and `del` in an eventual keyspace.

use api_types::eventual::{Blob, Contents, Entry, Written};
use bytes::Bytes;
use report::escape::shell_word;
use serde_json::json;

use crate::failure::{Failure, Outcome};
use crate::output::{self, readable};
use crate::table::Table;
use client::eventual::Target;

/// What `get` prints of the keys that it finds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shown {
    /// Keys and values.
    Everything,
    /// Keys alone.
    Keys,
    /// How many there are.
    Count,
}

/// Reads one key. A lone value is printed bare, so that scripts can use it.
///
/// # Errors
/// The cluster's refusal, no answer, or the key does not exist; likewise below.
pub async fn get(target: &Target, key: &str, is_local: bool, shown: Shown) -> Outcome {
    let entry = target.read(key, is_local).await?;
    if shown == Shown::Count {
        return print_count(target, usize::from(entry.is_some()));
    }
    let entry = entry.ok_or_else(|| {
        Failure::new(format_args!("there is no key {key:?}"))
            .next("althing get --prefix PREFIX lists the keys that start with PREFIX")
    })?;
    if target.prints_json() {
        return output::json(&json!(entry));
    }
    match &entry.contents {
        _ if shown == Shown::Keys => output::line(readable(&entry.key.0)),
        Contents::String { values } if values.len() == 1 => {
            output::bytes(&values[0].0)?;
            output::line("")
        }
        contents => {
            for line in lines(contents) {
                output::line(line)?;
            }
            advise(target, &entry);
            Ok(())
        }
    }
}

/// Lists the keys with a prefix, at most `limit` unless that is 0.
pub async fn list(target: &Target, prefix: &str, is_local: bool, shown: Shown, limit: usize) -> Outcome {
    let mut entries = target.list(prefix, is_local).await?;
    let count = entries.len();
    if shown == Shown::Count {
        return print_count(target, count);
    }
    entries.truncate(if limit == 0 { count } else { limit });
    if target.prints_json() {
        return output::json(&json!({ "count": count, "entries": entries }));
    }
    if entries.is_empty() {
        eprintln!("no keys");
        return Ok(());
    }
    match shown {
        Shown::Keys => {
            output::line(entries.iter().map(|entry| readable(&entry.key.0)).collect::<Vec<_>>().join("\n"))?
        }
        _ => output::line(table(&entries))?,
    };
    if entries.len() < count {
        output::line(output::faint(format_args!("… {} of {count} keys", entries.len())))?;
    }
    Ok(())
}

/// Adds a value, which replaces those that `context` has seen.
pub async fn put(target: &Target, key: &str, value: Bytes, context: Option<&str>) -> Outcome {
    let written = target.write(key, Some(value), context).await?;
    confirm(target, &written, "ok")
}

/// Deletes the values that `context` has seen, or all that a read finds.
pub async fn delete(target: &Target, key: &str, context: Option<&str>) -> Outcome {
    let written = target.write(key, None, context).await?;
    let has_values = written.entry.as_ref().is_some_and(|entry| !matches!(entry.contents, Contents::None));
    let text = match (written.changed, has_values) {
        (true, _) => "deleted 1 key",
        (false, true) => "deleted what the context had seen; the key has newer values",
        (false, false) => "deleted 0 keys",
    };
    confirm(target, &written, text)
}

fn confirm(target: &Target, written: &Written, text: &str) -> Outcome {
    if target.prints_json() {
        return output::json(&json!(written));
    }
    output::line(text)?;
    written.entry.iter().for_each(|entry| advise(target, entry));
    Ok(())
}

fn print_count(target: &Target, count: usize) -> Outcome {
    if target.prints_json() { output::json(&json!({ "count": count })) } else { output::line(count) }
}

/// Says how to resolve siblings, if there are any.
fn advise(target: &Target, entry: &Entry) {
    let Contents::String { values } = &entry.contents else { return };
    if values.len() < 2 {
        return;
    }
    let (count, key) = (values.len(), shell_word(String::from_utf8_lossy(&entry.key.0)));
    output::warning(format_args!(
        "the key has {count} siblings: values whose writers had not seen each other's"
    ));
    if let Some(context) = &entry.context {
        let keyspace = &target.ring.keyspace;
        eprintln!("to replace them all: althing put --keyspace {keyspace} --context={context} {key} VALUE");
    }
}

/// One line for each sibling, member or field.
fn lines(contents: &Contents) -> Vec<String> {
    let field = |(name, value): &(Blob, Blob)| format!("{} = {}", readable(&name.0), readable(&value.0));
    match contents {
        Contents::None => Vec::new(),
        Contents::String { values: items } | Contents::Set { members: items } => {
            items.iter().map(|item| readable(&item.0)).collect()
        }
        Contents::Hash { fields } => fields.iter().map(field).collect(),
    }
}

fn table(entries: &[Entry]) -> Table {
    let mut table = Table::new(&["key", "type", "value"]);
    for entry in entries {
        let kind = match &entry.contents {
            Contents::String { values } if values.len() > 1 => "sibling",
            Contents::String { .. } | Contents::None => "string",
            Contents::Set { .. } => "member",
            Contents::Hash { .. } => "field",
        };
        for line in lines(&entry.contents) {
            table.add_row([readable(&entry.key.0), kind.to_owned(), line]);
        }
    }
    table
}
