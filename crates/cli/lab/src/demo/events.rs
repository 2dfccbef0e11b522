//! The events of a run in words. They are in the past tense, which fits one node as well as several.

use event_schema::{Event, Kind, Value};
use report::failure::Failure;

use super::line::Line;
use super::messages;
use super::run::{Run, field, is_extension, node_name, number, siblings, time};
use crate::guide::Excerpt;

/// The lines that an excerpt asks for, up to `until` seconds.
pub fn select(run: &Run, excerpt: &Excerpt, until: f64) -> Vec<Line> {
    let events = run.until(time(until)).iter().filter(|event| event.at >= time(excerpt.from));
    let lines = events.filter_map(|event| Some(Line { at: Some(event.at), ..describe(run, event)? }));
    lines.filter(|line| excerpt.events.iter().any(|part| line.contains(part))).collect()
}

/// Fails unless the selected `lines` have every event that the excerpt asks for.
pub fn check(run: &Run, excerpt: &Excerpt, until: f64, lines: &[Line]) -> Result<(), Failure> {
    match excerpt.events.iter().find(|part| !lines.iter().any(|line| line.contains(part))) {
        Some(part) => Err(Failure::new(format_args!(
            "the guide tells of {part:?} before {until} s, but the run of {} has no such event",
            run.protocol
        ))),
        None => Ok(()),
    }
}

fn describe(run: &Run, event: &Event) -> Option<Line> {
    match event.kind {
        Kind::Send if event.node != event.peer => {
            let line = Line::new(node_name(event.node?), messages::describe(run, event)?);
            let is_lost =
                run.events.iter().any(|other| other.message == event.message && other.kind == Kind::Drop);
            Some(line.sent_to(node_name(event.peer?), !is_lost))
        }
        Kind::Invoke => Some(Line::new("client", request(event)?).sent_to(node_name(event.peer?), true)),
        Kind::Return => answer(run, event),
        Kind::Net => fault(&event.name),
        // The trace has what the store decides at whichever replica applies it first.
        _ if is_extension(event, "lock") && event.peer.is_some() => Some(Line::new("store", lock(event)?)),
        _ => Some(Line::new(node_name(event.node?), action(run, event)?)),
    }
}

fn request(invoke: &Event) -> Option<String> {
    match &*invoke.name {
        "put" => Some(format!("put {}={}", field(invoke, "key"), field(invoke, "value"))),
        "get" => Some(format!("get {}", field(invoke, "key"))),
        _ => None,
    }
}

fn answer(run: &Run, event: &Event) -> Option<Line> {
    let invoke = run.events.iter().find(|other| other.kind == Kind::Invoke && other.op == event.op)?;
    let result = match (&*event.name, event.body.field("values")) {
        ("ok", Some(values)) if invoke.name == "get" => siblings(values),
        ("unknown", _) => "no answer".to_owned(),
        (name, _) => name.to_owned(),
    };
    let milliseconds = std::time::Duration::from_nanos(event.at.0 - invoke.at.0).as_millis();
    let text = format!("{}: {result}, after {milliseconds} ms", request(invoke)?);
    Some(Line::new(format!("client of {}", node_name(invoke.peer?)), text))
}

/// `statement` is in the language of fault schedules.
fn fault(statement: &str) -> Option<Line> {
    match statement.split_once(' ')? {
        ("cut", sides) if sides.contains('|') => {
            Some(Line::new("network", format!("split into {}", sides.replace('|', " and "))))
        }
        ("pause", node) => Some(Line::new(node, "paused")),
        _ => None,
    }
}

fn action(run: &Run, event: &Event) -> Option<String> {
    let name = &*event.name;
    let get = |name| field(event, name);
    let peer = event.peer.map(node_name);
    Some(match (event.kind.to_string().as_str(), name) {
        ("crash", _) => "crashed".to_owned(),
        ("restart", _) => "restarted".to_owned(),
        ("role", "coordinator") => "became coordinator".to_owned(),
        ("role", _) => {
            format!("became {} in {}", run.terms.role(name), run.terms.epoch(number(get("epoch"))?))
        }
        ("disk_write" | "decide", "Decided(Commit)") => "recorded the decision: commit".to_owned(),
        ("disk_write" | "decide", "Decided(Abort)") => "recorded the decision: abort".to_owned(),
        ("state", "reorganisation") => format!("switched chains, and undid {} blocks", get("disconnected")),
        ("state", "suspect") if informant(run, event).is_some() => {
            format!("heard from {} that {} is suspect", informant(run, event)?, peer?)
        }
        ("state", _) => format!("listed {} as {name}, incarnation {}", peer?, get("incarnation")),
        ("x.lock", _) => lock(event)?,
        ("x.saga", "succeed") => format!("recorded S{} as succeeded", event.op?.0),
        ("x.saga", "aborting") => format!("recorded that S{} must be undone", event.op?.0),
        ("x.saga", "failed") => format!("recorded S{} as rolled back", event.op?.0),
        ("x.step", "booked" | "refused" | "cancelled") => format!("{name} the {}", get("service")),
        ("x.step", "nothing-to-cancel") => format!("had no {} to cancel", get("service")),
        ("x.step", "repeated") => "recognised the repeated call, and changed nothing".to_owned(),
        ("x.block", _) => block(event),
        ("x.attack", "paid") => format!("paid n{} with coin {}", get("to"), get("coin")),
        ("x.attack", "goods-delivered") => "delivered the goods".to_owned(),
        ("x.attack", "published") => format!("published {} private blocks", get("blocks")),
        ("x.attack", "payment-reversed") => "lost the payment".to_owned(),
        _ => return None,
    })
}

/// The sender of the message on whose arrival the event happened.
fn informant(run: &Run, event: &Event) -> Option<String> {
    let cause = run.events.iter().find(|other| Some(other.id) == event.cause)?;
    cause.peer.filter(|_| cause.kind == Kind::Deliver && cause.at == event.at).map(node_name)
}

fn lock(event: &Event) -> Option<String> {
    let fence = field(event, "fence");
    let peer = event.peer.map(node_name);
    Some(match (&*event.name, field(event, "place")) {
        ("asks", _) => format!("asked for a {} lock", field(event, "kind")),
        ("refused", _) => "got a refusal: the lock is held".to_owned(),
        ("waits", Value::Null) => "began to wait".to_owned(),
        ("waits", place) => format!("learned that ticket {fence} is in place {place}"),
        ("granted", _) => format!("got the lock, with fence {fence}"),
        ("writes", _) => format!("sent a write with fence {fence}"),
        ("written", _) => format!("accepted the write of {} with fence {fence}", peer?),
        ("fenced", _) => format!("refused the write of {}: fence {fence} is stale", peer?),
        ("expired", _) => format!("ended the lease of {}, which had expired", peer?),
        ("releases", _) => "released the lock".to_owned(),
        _ => return None,
    })
}

fn block(event: &Event) -> String {
    let private = if event.name == "withheld" { "private " } else { "" };
    let [height, hash, parent] = ["height", "hash", "parent"].map(|name| field(event, name));
    let holds = event.body.field("holds").map(|what| format!(", with the {what}")).unwrap_or_default();
    format!("mined {private}block {height}: hash {hash}, parent {parent}{holds}")
}
