//! SWIM among all members, one of which crashes.

use std::time::Duration;

use event_schema::Recorder;
use report::failure::Failure;
use report::table::Table;
use serde::{Serialize, Serializer};
use sim_algorithms::{Algorithm, Figure, Options, Statistics};
use sim_consensus::regions;
use types::NodeId;

const LOSS_PPM: u32 = 10_000;

/// Late enough for a small group to have joined, and early enough to be detected before the simulator heals the network.
const CRASH_AT: Duration = Duration::from_secs(5);

/// The figures of the gossip scenario that are shown: key, title and decimals.
const COLUMNS: [(&str, &str, usize); 6] = [
    ("detect_p50_seconds", "detection p50", 1),
    ("detect_max_seconds", "detection max", 1),
    ("disseminate_p50_seconds", "all know p50", 1),
    ("false_deaths", "false deaths", 0),
    ("messages_per_node_second", "messages", 1),
    ("bytes_per_node_second", "bytes", 0),
];

/// One size's figures, over all seeds.
pub struct Row {
    members: u64,
    figures: Vec<Figure>,
}

impl Row {
    pub fn measure(members: u64, seeds: u64) -> Result<Row, Failure> {
        let mut statistics = Statistics::default();
        for seed in 0..seeds {
            let mut schedule = regions::network(members, LOSS_PPM);
            schedule.faults.push(regions::permanent_crash(NodeId(members - seed % members), CRASH_AT));
            let options =
                Options { nodes: Some(members), schedule: Some(schedule), ..Options::new(Algorithm::Swim) };
            let report = sim_algorithms::run(&options, seed, Recorder::off());
            if let Some(failure) = report.failure {
                return Err(Failure::new(format_args!(
                    "gossip among {members}, seed {seed}: {}",
                    failure.violation
                )));
            }
            statistics.add(&report.statistics);
        }
        Ok(Row { members, figures: Algorithm::Swim.figures(&statistics) })
    }

    fn figure(&self, key: &str) -> Option<f64> {
        self.figures.iter().find(|figure| figure.key == key)?.value
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let figures = self.figures.iter().map(|figure| (figure.key, serde_json::json!(figure.value)));
        serializer.collect_map([("members", self.members.into())].into_iter().chain(figures))
    }
}

pub fn section(rows: &[Row]) -> String {
    let mut table = Table::new(&[&["members"][..], &COLUMNS.map(|(_, title, _)| title)].concat());
    for row in rows {
        let cell = |(key, _, decimals): (&str, &str, usize)| {
            row.figure(key).map_or("-".to_owned(), |value| format!("{value:.decimals$}"))
        };
        table.add_row([row.members.to_string()].into_iter().chain(COLUMNS.map(cell)));
    }
    format!("Gossip with 1 % loss: seconds after a crash, and traffic for each member and second.\n{table}")
}
