//! The result of a comparison, as text and as JSON.

use report::failure::{self, Outcome};
use report::output;
use serde_json::{Value, json};

use super::Item;
use crate::print::{counted, section};

/// JSON has all.
const ITEMS_SHOWN: usize = 20;

#[derive(Debug, Default)]
pub(crate) struct Comparison {
    pub(super) noun: &'static str,
    /// The keys that were seen to be equal.
    pub(super) equal: u64,
    /// The keys that were deleted or expired before they were seen to be equal.
    pub(super) gone: u64,
    /// With what differs.
    pub(super) different: Vec<(Item, String)>,
    /// With the reason.
    pub(super) undecided: Vec<(Item, String)>,
    pub(super) left_out: Vec<String>,
}

#[derive(Clone, Copy)]
pub(super) enum Verdict {
    Same = 0,
    Different = 3,
    Incomplete = 4,
}

impl Verdict {
    pub(super) fn word(self) -> &'static str {
        match self {
            Verdict::Same => "same",
            Verdict::Different => "different",
            Verdict::Incomplete => "incomplete",
        }
    }
}

impl Comparison {
    pub(super) fn verdict(&self) -> Verdict {
        match (self.different.is_empty(), self.undecided.is_empty()) {
            (false, _) => Verdict::Different,
            (true, false) => Verdict::Incomplete,
            (true, true) => Verdict::Same,
        }
    }

    pub(crate) fn print(&self, system: &str, address: &str, as_json: bool) -> Outcome {
        if as_json {
            output::json(&json!({
                "verdict": self.verdict().word(),
                "system": system,
                "address": address,
                "equal": self.equal,
                "gone": self.gone,
                "different": self.different.iter().map(item_json).collect::<Value>(),
                "not_compared": self.undecided.iter().map(item_json).collect::<Value>(),
                "left_out": self.left_out,
            }))?;
        } else {
            output::line(self.text(system, address))?;
        }
        failure::exit_with(self.verdict() as u8)
    }

    fn text(&self, system: &str, address: &str) -> String {
        let (word, equal) = (self.verdict().word(), counted(self.equal, self.noun));
        let mut text = format!("{word}: {equal} equal in Althing and in {system} at {address}");
        for (items, what) in [(&self.different, "different"), (&self.undecided, "not compared")] {
            if !items.is_empty() {
                text += &format!(", {} {what}", items.len());
            }
        }
        if self.gone > 0 {
            text += &format!(", {} gone before a recheck", self.gone);
        }
        text += &section("Different", lines(&self.different));
        text += &section("Not compared", lines(&self.undecided));
        text + &section("Left out", self.left_out.clone())
    }
}

fn lines(items: &[(Item, String)]) -> Vec<String> {
    let shown = items.iter().take(ITEMS_SHOWN).map(|(item, why)| format!("{item}: {why}"));
    let rest = items.len().saturating_sub(ITEMS_SHOWN);
    shown.chain((rest > 0).then(|| format!("and {rest} more, which --json lists"))).collect()
}

fn item_json((item, why): &(Item, String)) -> Value {
    match item {
        Item::Key { db, name } => json!({ "key": output::json_bytes(name), "database": db, "why": why }),
        Item::Functions => json!({ "functions": true, "why": why }),
        Item::Primary => json!({ "primary": true, "why": why }),
        Item::Databases => json!({ "databases": true, "why": why }),
    }
}
