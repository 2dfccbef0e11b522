//! One run of a guide, and the ways to read its trace.

use std::collections::BTreeMap;
use std::time::Duration;

use event_schema::{Event, Kind, Value};
use report::failure::Failure;
use sim_cli::traced::{Subject, TracedRun};
use types::{NodeId, Time};

use super::terms::Terms;
use crate::catalog;
use crate::guide::Guide;

/// The simulator plays a Byzantine member with twins, numbered as the member plus multiples of this.
const TWIN_STEP: u64 = 1000;

pub struct Run {
    pub protocol: String,
    pub terms: Terms,
    pub events: Vec<Event>,
}

impl Run {
    /// Uses those of the guide's flags that `protocol` takes.
    pub fn simulate(
        guide: &Guide,
        protocol: &str,
        faults: &[String],
        adjust: &dyn Fn(&mut Subject),
    ) -> Result<Run, Failure> {
        let parsed = protocol.parse().map_err(Failure::new)?;
        let flags = guide.flags.iter().filter(|(flag, _)| catalog::takes(parsed, flag));
        let flags = flags.map(|(flag, value)| match flag.as_str() {
            "protocol" => format!("--protocol={protocol}"),
            _ if catalog::is_switch(flag) => format!("--{flag}"),
            _ => format!("--{flag}={value}"),
        });
        let schedule = faults.join("\n").parse().map_err(Failure::new)?;
        let mut run = TracedRun::new(&flags.collect::<Vec<_>>(), schedule)?;
        adjust(&mut run.subject);
        Ok(Run { protocol: protocol.to_owned(), terms: Terms::of(protocol), events: run.events()? })
    }

    pub fn violation(&self) -> Option<&Event> {
        self.events.iter().find(|event| event.kind == Kind::Violation)
    }

    /// The events up to and including this moment.
    pub fn until(&self, at: Time) -> &[Event] {
        &self.events[..self.events.partition_point(|event| event.at <= at)]
    }

    /// Each node's last event of some sort.
    pub fn latest(&self, at: Time, is_wanted: impl Fn(&Event) -> bool) -> BTreeMap<NodeId, &Event> {
        let wanted = self.until(at).iter().filter(|event| is_wanted(event));
        wanted.filter_map(|event| Some((event.node?, event))).collect()
    }
}

pub fn time(seconds: f64) -> Time {
    Time(0) + Duration::from_secs_f64(seconds)
}

pub fn node_name(NodeId(id): NodeId) -> String {
    match id / TWIN_STEP {
        0 => format!("n{id}"),
        1 => format!("n{}a", id % TWIN_STEP),
        _ => format!("n{}b", id % TWIN_STEP),
    }
}

pub fn is_extension(event: &Event, name: &str) -> bool {
    matches!(&event.kind, Kind::Extension(extension) if extension == name)
}

/// A field of the event's body. A missing one prints as `-`.
pub fn field<'a>(event: &'a Event, name: &str) -> &'a Value {
    event.body.field(name).unwrap_or(&Value::Null)
}

pub fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Unsigned(number) => Some(*number),
        _ => None,
    }
}

pub fn list(value: &Value) -> &[Value] {
    match value {
        Value::List(values) => values,
        _ => &[],
    }
}

/// The values of a key, such as `rice and jam` for two siblings.
pub fn siblings(values: &Value) -> String {
    match values.to_string().as_str() {
        "" => "nothing".to_owned(),
        values => values.replace(' ', " and "),
    }
}
