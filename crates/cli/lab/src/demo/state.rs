//! What the nodes hold at one moment.

use event_schema::{Event, Kind, Value};
use types::Time;

use super::balancing;
use super::line::Line;
use super::log::Log;
use super::run::{Run, field, is_extension, list, node_name, siblings};
use crate::guide::View;

pub fn lines(run: &Run, view: &View, at: Time) -> Vec<Line> {
    let is_replica = |event: &Event| is_extension(event, "replica");
    let cart = |event: &Event| format!("cart = {}", siblings(field(event, "values")));
    match view {
        View::Logs => by_node(run, at, |event| is_extension(event, "log"), &|event| {
            Some(Log::of(run, event.node?, at)?.describe(&run.terms))
        }),
        View::Transaction => by_node(run, at, |event| stage(event).is_some(), &|event| {
            Some(format!("state: {}", stage(event)?))
        }),
        View::Values => by_node(run, at, is_replica, &|event| Some(cart(event))),
        View::Vectors => by_node(run, at, is_replica, &|event| {
            Some(format!("{}, vector {}", cart(event), field(event, "vector")))
        }),
        View::Siblings => {
            let replicas = run.latest(at, is_replica);
            let siblings = replicas.into_iter().flat_map(|(node, event)| {
                list(field(event, "siblings")).iter().filter_map(move |sibling| {
                    let [value, vector, context] = list(sibling) else { return None };
                    Some(Line::new(
                        node_name(node),
                        format!("{value}: vector {vector}, written with context {context}"),
                    ))
                })
            });
            siblings.collect()
        }
        View::Hashes => {
            by_node(run, at, is_replica, &|event| Some(format!("leaf hashes {}", field(event, "hashes"))))
        }
        View::Chains => {
            by_node(run, at, |event| event.body.field("tip").is_some(), &|event| Some(chain(run, event)))
        }
        View::Queue => {
            run.until(at).iter().rfind(|event| is_extension(event, "queue")).map(queue).into_iter().collect()
        }
        View::Ring => balancing::ring(run, at),
        View::Moves => balancing::moves(run, at),
        View::Policies(names) => balancing::policies(run, at, names),
    }
}

/// Describes each node by the last of its events that is wanted.
fn by_node(
    run: &Run,
    at: Time,
    is_wanted: fn(&Event) -> bool,
    describe: &dyn Fn(&Event) -> Option<String>,
) -> Vec<Line> {
    let lives = run.latest(at, |event| matches!(event.kind, Kind::Crash | Kind::Restart));
    let lines = run.latest(at, is_wanted).into_iter().filter_map(|(node, event)| {
        let is_down = lives.get(&node).is_some_and(|event| event.kind == Kind::Crash);
        Some(Line::new(node_name(node) + if is_down { "(down)" } else { "" }, describe(event)?))
    });
    lines.collect()
}

/// Where a participant's record puts it.
fn stage(event: &Event) -> Option<&'static str> {
    match (&event.kind, &*event.name) {
        (Kind::DiskWrite, "Prepared") if field(event, "accepted") == &Value::from("Commit") => {
            Some("pre-committed")
        }
        (Kind::DiskWrite, "Prepared") => Some("prepared"),
        (Kind::DiskWrite, "Done(Commit)") => Some("committed"),
        (Kind::DiskWrite, "Done(Abort)") => Some("aborted"),
        _ => None,
    }
}

fn chain(run: &Run, tip: &Event) -> String {
    let find = |hash: &Value| {
        run.events.iter().find(|event| is_extension(event, "block") && field(event, "hash") == hash)
    };
    let blocks = std::iter::successors(find(field(tip, "tip")), |block| find(field(block, "parent")));
    let cells = blocks.map(|block| match block.body.field("holds") {
        Some(what) => format!("[{} {what}]", field(block, "hash")),
        None => format!("[{}]", field(block, "hash")),
    });
    let mut cells: Vec<String> = cells.collect();
    cells.reverse();
    format!("public chain {}", cells.join("←"))
}

fn queue(event: &Event) -> Line {
    let entries = list(field(event, "entries")).iter().enumerate().filter_map(|(place, entry)| {
        let [node, _, fence, ..] = list(entry) else { return None };
        Some(format!("[n{node} {}, fence {fence}]", if place == 0 { "holds" } else { "waits" }))
    });
    Line::new("queue", entries.collect::<Vec<_>>().join(" "))
}
