//! An operator changes the settings of the keyspaces that other workloads use. Every member shows the last acknowledged value of each,
//! and in the end enforces a changed limit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::wait::eventually;
use serde_json::{Value, json};
use types::Rng;

use crate::services::SHARDED;
use crate::{Target, Workload, net};

/// The Redis keyspace in which the limit is tried out. No other workload may use it.
pub const TUNED: &str = "tuned";

const PAUSE: Duration = Duration::from_millis(400);

/// One in so many changes restarts a keyspace's replicas, up to [`RESTARTS_MAX`] times: a move or a reshard needs time to finish.
const RESTART_EVERY: u64 = 6;
const RESTARTS_MAX: u64 = 5;

/// For the commands of [`TUNED`] at the end.
const LIMIT_BYTES: usize = 2048;

/// Redis' own setting, which `CONFIG SET` changes. All others are options of `keyspace update`.
const MAXMEMORY: &str = "maxmemory";

/// The settings that running replicas follow, and their keyspaces. No workload comes near these limits.
const LIVE: &[(&str, Values, &[&str])] = &[
    ("quota-bytes", Values::Above(256 << 20), &["placed", "compacted", "zookeeper", "memcached", "volatile"]),
    ("quota-bytes", Values::Above(256 << 20), &["redis", "cache", "scripts", SHARDED, TUNED]),
    (MAXMEMORY, Values::Above(128 << 20), &["redis", "cache", "scripts", TUNED]),
    ("command-bytes", Values::Above(16 << 20), &["volatile"]),
    ("max-session-timeout-ms", Values::Above(40_000), &["zookeeper"]),
];

/// Those that restart the replicas.
const RESTARTING: &[(&str, Values, &[&str])] = &[
    ("command-bytes", Values::Above(16 << 20), &["redis", "cache", SHARDED]),
    ("item-bytes", Values::Above(1 << 20), &["memcached"]),
    ("reads", Values::Either(["quorum", "lease"]), &["scripts", SHARDED, TUNED]),
];

/// An operator, who asks each member in turn.
pub struct Settings {
    live: Vec<Setting>,
    restarting: Vec<Setting>,
    seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Setting {
    keyspace: &'static str,
    name: &'static str,
    values: Values,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Values {
    /// Each change has a number of its own.
    Above(u64),
    /// They take turns.
    Either([&'static str; 2]),
}

#[derive(Debug)]
enum Event {
    Changed(String),
    /// The request failed, so the change may take effect at any time, or never.
    Attempted(String),
    Read(String),
}

/// What the operator did and saw, in order, for each setting.
#[derive(Default)]
pub struct History(BTreeMap<Setting, Vec<Event>>);

impl Settings {
    /// Changes the keyspaces that `cluster` has ports for, which include [`TUNED`].
    pub fn new(cluster: &Cluster, seed: u64) -> Settings {
        let present = |table: &[(&'static str, Values, &[&'static str])]| {
            let all = table.iter().flat_map(|&(name, values, keyspaces)| {
                keyspaces.iter().map(move |&keyspace| Setting { keyspace, name, values })
            });
            Vec::from_iter(all.filter(|it| cluster.port_names().any(|port| port == it.keyspace)))
        };
        Settings { live: present(LIVE), restarting: present(RESTARTING), seed }
    }
}

impl Workload for Settings {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let (mut history, mut rng) = (History::default(), Rng::new(self.seed));
        let (mut count, mut last) = (0_u64, None);
        cluster.client("default", PAUSE, Ok, |&mut member| {
            if let Some(setting) = last.take() {
                history.read(cluster, member, setting)?;
            }
            count += 1;
            let restarts = count.is_multiple_of(RESTART_EVERY) && count / RESTART_EVERY <= RESTARTS_MAX;
            let setting =
                *rng.pick(if restarts { &self.restarting } else { &self.live }).context("no setting")?;
            last = Some(setting);
            history.change(cluster, member, setting)
        });
        for setting in Vec::from_iter(history.0.keys().copied()) {
            cluster.read_everywhere("default", |member| history.read(cluster, member, setting))?;
        }
        lower_limit(cluster).map(|()| history)
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let (mut changes, mut reads) = (0, 0);
        for (Setting { keyspace, name, .. }, events) in &history.0 {
            let (mut current, mut attempted) = (None, BTreeSet::new());
            for event in events {
                match (event, current) {
                    (Event::Changed(value), _) => (current, changes) = (Some(value), changes + 1),
                    (Event::Attempted(value), _) => _ = attempted.insert(value),
                    (Event::Read(_), None) => {}
                    (Event::Read(found), Some(set)) => {
                        reads += 1;
                        ensure!(
                            found == set || attempted.contains(found),
                            "{name} of {keyspace} is {found:?}, after it was set to {set}"
                        );
                    }
                }
            }
        }
        ensure!(reads > 0, "no changed setting was read");
        Ok(format!("{reads} reads saw the last of {changes} changes to {} settings", history.0.len()))
    }
}

impl History {
    /// `member` is the address of a client port; likewise below.
    fn change(&mut self, cluster: &Target, member: SocketAddr, setting: Setting) -> anyhow::Result<()> {
        let events = self.0.entry(setting).or_default();
        let number = events.iter().filter(|event| !matches!(event, Event::Read(_))).count();
        let value = match setting.values {
            Values::Above(least) => (least + 1 + number as u64).to_string(),
            Values::Either(values) => values[number % 2].to_owned(),
        };
        let outcome = match setting.name {
            MAXMEMORY => {
                config(cluster, member, setting.keyspace, &format!("set {MAXMEMORY} {value}")).map(drop)
            }
            name => update(member, setting.keyspace, name, &value),
        };
        events.push(if outcome.is_ok() { Event::Changed(value) } else { Event::Attempted(value) });
        outcome
    }

    fn read(&mut self, cluster: &Target, member: SocketAddr, setting: Setting) -> anyhow::Result<()> {
        let value = match setting.name {
            MAXMEMORY => {
                let pair = config(cluster, member, setting.keyspace, &format!("get {MAXMEMORY}"))?;
                pair.trim_start_matches(MAXMEMORY).trim().to_owned()
            }
            name => {
                let target = format!("GET /althing/v1/keyspaces/{}", setting.keyspace);
                net::json(member, &target, &Value::Null)?["options"][name]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned()
            }
        };
        self.0.entry(setting).or_default().push(Event::Read(value));
        Ok(())
    }
}

/// The request of `althing keyspace update --set`.
pub(crate) fn update(member: SocketAddr, keyspace: &str, option: &str, value: &str) -> anyhow::Result<()> {
    let target = format!("PATCH /althing/v1/keyspaces/{keyspace}");
    net::json(member, &target, &json!({ "options": { option: value } })).map(drop)
}

fn config(cluster: &Target, member: SocketAddr, keyspace: &str, arguments: &str) -> anyhow::Result<String> {
    let index = cluster.addresses("default").iter().position(|it| *it == member).context("no such member")?;
    net::redis(cluster.addresses(keyspace)[index])?.call(&format!("config {arguments}"))
}

/// A command that every member takes at first must be refused by each once the limit is lower.
fn lower_limit(cluster: &Target) -> anyhow::Result<()> {
    let large = format!("set large {}", "x".repeat(2 * LIMIT_BYTES));
    cluster.read_everywhere(TUNED, |member| net::redis(member)?.call(&large))?;
    eventually(|| update(cluster.addresses("default")[0], TUNED, "command-bytes", &LIMIT_BYTES.to_string()))?;
    let is_enforced = |member| {
        let mut connection = net::redis(member)?;
        connection.call("set small x")?;
        connection.send_lines(&[&large])?;
        let reply = connection.read()?.flat();
        ensure!(
            reply.contains("the keyspace's limit"),
            "a command above command-bytes was answered with {reply:?}"
        );
        Ok(())
    };
    cluster.read_everywhere(TUNED, is_enforced).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_has_its_last_acknowledged_value_or_one_whose_request_failed() {
        let holds = |found: &str| {
            let setting = Setting { keyspace: TUNED, name: MAXMEMORY, values: Values::Above(0) };
            let [first, failed, last] = ["1", "2", "3"].map(str::to_owned);
            let events = vec![
                Event::Changed(first),
                Event::Attempted(failed),
                Event::Changed(last),
                Event::Read(found.to_owned()),
            ];
            Settings::check(&History([(setting, events)].into())).is_ok()
        };
        assert_eq!(["3", "2", "1", ""].map(holds), [true, true, false, false]);
        assert!(Settings::check(&History::default()).is_err(), "an empty history shows nothing");
    }
}
