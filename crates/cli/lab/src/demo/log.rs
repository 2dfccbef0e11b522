//! A node's replicated log at one moment, rebuilt from its `x.log` events.

use std::collections::BTreeMap;

use event_schema::Value;
use types::{NodeId, Time};

use super::run::{Run, field, is_extension, list, number};
use super::terms::Terms;

/// Has only clients' writes and empty entries, and not those about members and sessions.
#[derive(Default)]
pub struct Log {
    pub entries: BTreeMap<u64, Entry>,
    committed: u64,
}

pub struct Entry {
    pub epoch: u64,
    pub value: String,
}

impl Log {
    pub fn of(run: &Run, node: NodeId, at: Time) -> Option<Log> {
        let mut log = Log::default();
        for event in
            run.until(at).iter().filter(|event| event.node == Some(node) && is_extension(event, "log"))
        {
            for written in list(field(event, "written")) {
                let [Value::Unsigned(slot), Value::Unsigned(epoch), .., content] = list(written) else {
                    return None;
                };
                match value(&content.to_string()) {
                    Some(value) => log.entries.insert(*slot, Entry { epoch: *epoch, value }),
                    None => log.entries.remove(slot),
                };
            }
            let last = number(field(event, "last"))?;
            log.entries.retain(|slot, _| *slot <= last);
            log.committed = number(field(event, "committed"))?;
        }
        Some(log)
    }

    pub fn describe(&self, terms: &Terms) -> String {
        let cells = self.entries.iter().map(|(slot, entry)| {
            let mark = if *slot <= self.committed { " ✓" } else { "" };
            format!("[{slot}: {}, {}{mark}]", entry.value, terms.epoch(entry.epoch))
        });
        if self.entries.is_empty() {
            "no write in the log".to_owned()
        } else {
            cells.collect::<Vec<_>>().join(" ")
        }
    }
}

pub fn legend(terms: &Terms) -> String {
    format!(
        "Each keeps a log of writes, shown as [slot: value, {}] without set-up entries. ✓ means known to be {}.",
        terms.epoch_word(),
        terms.committed()
    )
}

/// `put cart=milk; put cart=eggs` becomes `milk+eggs`.
fn value(content: &str) -> Option<String> {
    if content == "noop" {
        return Some(content.to_owned());
    }
    let values: Vec<&str> =
        content.split("; ").filter_map(|command| Some(command.split_once('=')?.1)).collect();
    (!values.is_empty()).then(|| values.join("+"))
}
