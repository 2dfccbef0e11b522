//! What happens in a run: the members' logs and panics, the faults and the verdict. It is printed at once, and becomes the trace.

use std::fmt::{Debug, Write as _};
use std::fs::{self, File};
use std::hash::Hasher;
use std::io::{BufWriter, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use event_schema::{Details, Header, Kind, Recorder, Stamp};
use sim_env::Machine;
use sim_kernel::schedule::Timed;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use types::sync::lock;
use types::{Fingerprinter, NodeId, Time};

use crate::child::Failure;
use crate::outages;
use crate::setup::Setup;

/// Nothing may block while it holds this lock, since its process could be killed then.
static JOURNAL: Mutex<Journal> =
    Mutex::new(Journal { events: Vec::new(), faults: String::new(), leader: None, failure: None });

/// When members have installed checkpoints, since [`take_installations`] was called.
static INSTALLATIONS: Mutex<Vec<Duration>> = Mutex::new(Vec::new());

/// The real standard error. In a simulated process, descriptor 2 is captured.
static OUTPUT: OnceLock<File> = OnceLock::new();

struct Journal {
    events: Vec<(Time, Option<NodeId>, Kind, String)>,
    /// The faults so far, as a schedule in the trace's time.
    faults: String,
    leader: Option<NodeId>,
    failure: Option<Failure>,
}

/// Takes over logging and panics.
pub fn install() -> anyhow::Result<()> {
    let output = File::from(std::io::stderr().as_fd().try_clone_to_owned()?);
    OUTPUT.get_or_init(|| output);
    let filter = Targets::new().with_default(Level::INFO);
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(filter).with(MemberLogs))?;
    std::panic::set_hook(Box::new(|panic| {
        // First, since the panic may be the simulator's own.
        print(&format!("{panic}\n"));
        fail(Failure::new("no panic", panic));
    }));
    Ok(())
}

/// The node of the trace that has this address: `10.0.0.2` is 2, and `10.0.1.2`, of a second cluster, is 0x12.
pub fn node_at(ip: Ipv4Addr) -> Option<NodeId> {
    let [.., subnet, host] = ip.octets().map(u64::from);
    (ip != sim_env::CONTROLLER_IP).then_some(NodeId((subnet << 4) + host))
}

/// Adds an event.
pub fn record(node: Option<NodeId>, kind: Kind, text: impl Into<String>) -> Time {
    let (now, text) = (sim_env::now(), text.into());
    let place = node.map_or_else(|| "--".to_owned(), |node| format!("n{node}"));
    print(&format!(
        "{:11.6} {place} {} {text}\n",
        now.as_secs_f64(),
        kind.to_string().trim_start_matches("x.")
    ));
    // A schedule's text has no finer times.
    let at = Time(now.as_micros() as u64 * 1000);
    journal().events.push((at, node, kind, text));
    at
}

/// Adds an event of a kind that other simulators do not have.
pub fn note(node: Option<NodeId>, kind: &'static str, text: impl Into<String>) {
    record(node, Kind::Extension(kind.into()), text);
}

/// Adds the beginning of a fault.
pub fn record_fault(timed: &Timed) {
    let at = record(None, Kind::Net, timed.fault.to_string());
    journal().faults += &format!("{}\n", Timed { at, ..timed.clone() });
}

/// Whether the process that runs at `ip` now has logged `text`.
pub fn has_logged(ip: Ipv4Addr, text: &str) -> bool {
    let node = node_at(ip);
    let journal = journal();
    let own = journal.events.iter().rev().filter(|(_, place, ..)| *place == node);
    own.take_while(|(_, _, kind, _)| *kind != Kind::Restart).any(|(.., line)| line.contains(text))
}

/// Whether any process has logged such a line since the simulated time `start`.
pub fn has_line_since(start: Duration, is_wanted: impl Fn(&str) -> bool) -> bool {
    journal().events.iter().any(|(at, .., line)| Duration::from_nanos(at.0) >= start && is_wanted(line))
}

/// The simulated times at which members have installed checkpoints since the last call.
pub fn take_installations() -> Vec<Duration> {
    std::mem::take(&mut lock(&INSTALLATIONS))
}

/// The faults of the schedule that have begun.
pub fn fault_count() -> usize {
    journal().faults.lines().count()
}

/// Fails the run, unless it has failed already.
pub fn fail(failure: Failure) {
    record(current_node(), Kind::Violation, format!("{}: {}", failure.check, failure.detail));
    journal().failure.get_or_insert(failure);
}

/// The first failure.
pub fn failure() -> Option<Failure> {
    journal().failure.clone()
}

/// The member that last became the leader of `default`.
pub fn leader() -> Option<NodeId> {
    journal().leader
}

/// Writes the trace, and returns its hash.
pub fn write_trace(path: &str, setup: &Setup, fingerprint: u64) -> anyhow::Result<String> {
    let nodes = (1..=setup.members as u64).map(NodeId).collect();
    let header = Header::new(setup.seed, setup.protocol.name(), nodes, env!("CARGO_PKG_VERSION"))
        .option("setup", setup.to_string())
        .option("schedule", journal().faults.clone())
        .option("fingerprint", format!("{fingerprint:016x}"));
    let mut recorder = Recorder::lines(&header, BufWriter::new(File::create(path)?))?;
    for (at, node, kind, text) in journal().events.drain(..) {
        recorder.record(at, node, Stamp::NONE, kind, || Details::named(text));
    }
    recorder.finish()?;
    let mut hasher = Fingerprinter::default();
    hasher.write(&fs::read(path)?);
    Ok(format!("{:016x}", hasher.finish()))
}

fn journal() -> MutexGuard<'static, Journal> {
    lock(&JOURNAL)
}

fn current_node() -> Option<NodeId> {
    node_at(Machine::current()?.ip())
}

fn print(line: &str) {
    if let Some(mut output) = OUTPUT.get() {
        // The reader may have left, as `head` does.
        output.write_all(line.as_bytes()).ok();
    }
}

struct MemberLogs;

impl<S: Subscriber> Layer<S> for MemberLogs {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (node, mut text) = (current_node(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let written = match field.name() {
                "message" => write!(text, "{value:?}"),
                name => write!(text, " {name}={value:?}"),
            };
            written.expect("a string can be written");
        });
        // Asking the members who leads would take time, and a paused one does not answer.
        if text.starts_with("the leader changed leader=") {
            let leads = text.ends_with("is_self=true");
            record(node, Kind::Role, if leads { "leader" } else { "follower" });
            if leads && node.is_some_and(|node| node.0 >> 4 == 0) {
                journal().leader = node;
            }
        }
        if let Some(machine) = Machine::current() {
            outages::note_log(machine.ip(), &text);
        }
        if text.starts_with("installed a checkpoint from a peer") {
            let now = sim_env::now();
            lock(&INSTALLATIONS).push(now);
        }
        // The operator would otherwise wait for such a mirror until the run's time is out.
        if text.contains("cannot apply what the source has sent") {
            fail(Failure::new("the mirror is equal", &text));
        }
        let kind = match *event.metadata().level() {
            Level::ERROR => "error",
            Level::WARN => "warning",
            _ => "info",
        };
        note(node, kind, text);
    }
}
