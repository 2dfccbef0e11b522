//! The files in `guides/`, which the page bundles too. A guide is a run with a text for some of its moments.
//!
//! The fields that only the page needs are described in `web/lab/guides/guide.ts`.

use std::collections::BTreeMap;

use serde::Deserialize;

/// In the order in which to read them.
const FILES: [&str; 5] = [
    include_str!("../guides/consensus.json"),
    include_str!("../guides/leaderless.json"),
    include_str!("../guides/services.json"),
    include_str!("../guides/transactions.json"),
    include_str!("../guides/attacks.json"),
];

/// One idea, step by step.
#[derive(Debug, Deserialize)]
pub struct Guide {
    /// Its name in the page's address.
    pub(crate) name: String,
    /// Its name for `althing demo`.
    pub topic: String,
    #[serde(default)]
    aliases: Vec<String>,
    /// The idea in one line.
    pub summary: String,
    /// The flags of `althing sim`. A switch has an empty value.
    pub(crate) flags: BTreeMap<String, String>,
    /// The lines of the fault schedule.
    pub(crate) faults: Vec<String>,
    /// A second protocol to run under the same faults.
    pub(crate) versus: Option<String>,
    /// The invariant that the first protocol is shown to violate.
    pub(crate) violates: Option<String>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Step {
    pub title: String,
    pub text: String,
    /// The moment to show, in seconds.
    pub at: f64,
    /// Gives the step a run of its own, of the first protocol alone.
    pub faults: Option<Vec<String>>,
    /// A step that prints nothing of either run is only for the page.
    pub print: Option<Excerpt>,
    pub versus_print: Option<Excerpt>,
}

/// What the terminal shows of a run, in place of the page's pictures.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Excerpt {
    /// In seconds. It ends at the step's moment.
    pub from: f64,
    /// Selects events, each by a part of its line: `crashed`, or `n1 → n2 Prepare`.
    pub events: Vec<String>,
    pub state: Option<View>,
}

/// A part of the nodes' state.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum View {
    Logs,
    Transaction,
    Values,
    Vectors,
    Siblings,
    Hashes,
    Chains,
    Queue,
    Ring,
    Moves,
    /// The balancing policies with these names.
    Policies(Vec<String>),
}

impl Guide {
    /// Every guide.
    pub fn all() -> Vec<Guide> {
        let parse =
            |file: &str| serde_json::from_str::<Vec<Guide>>(file).expect("the tests read every guide");
        FILES.into_iter().flat_map(parse).collect()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        [&self.topic, &self.name].into_iter().chain(&self.aliases)
    }
}
