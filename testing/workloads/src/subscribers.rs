//! A topic whose subscribers hang, lag or fail for as long as the workload runs, beside a healthy one.
//!
//! While they do, the healthy subscriber and the healthy keys must keep their rate, and `doctor` must name the others. Then an operator
//! mends each one, and it must get every message, in order for each key. It judges times, so it is for simulated clusters.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::wait::{eventually, eventually_within};
use cluster::{Client, Cluster};
use serde_json::{Value, json};
use types::sync::lock;

use crate::{Target, Workload, net, server};

const TOPIC: &str = "parcels";
/// Messages are numbers from 0 on. A message's key is its remainder by this.
const KEYS: u64 = 8;
const PAUSE: Duration = Duration::from_millis(500);
const MESSAGES_PER_COMMIT: u64 = 3;
/// The last commit. It keeps the lagging subscriber busy for well over the minute after which `doctor` reports it.
const BURST_MESSAGES: u64 = 200;

/// Of all subscribers but the lagging one. The seed chooses.
const LATENCIES_MS: [u64; 4] = [1, 20, 200, 500];
const LAG: Duration = Duration::from_millis(500);
/// What the burst may take besides the subscriber's own time.
const BURST_SLACK: Duration = Duration::from_secs(10);
/// What the retry of a whole backlog may take besides the subscriber's own time.
const RETRY_SLACK: Duration = Duration::from_secs(120);
/// Longer than any run.
const HANG: Duration = Duration::from_secs(3600);
const REFUSED_EVERY: u64 = 50;
const DOCTOR_EVERY: Duration = Duration::from_secs(10);

/// Each subscription's name, fault and options.
const SUBSCRIPTIONS: [(&str, Fault, &str); 7] = [
    ("healthy", Fault::None, "--parallel 8"),
    ("hung-key", Fault::HangsOnOneKey, "--parallel 8"),
    ("picky", Fault::RefusesMostKeys, "--parallel 8"),
    ("hung", Fault::Hangs, "--call-timeout 600s"),
    ("lagging", Fault::Lags, "--parallel 1"),
    ("overloaded", Fault::Overloaded, "--parallel 8"),
    ("refusing", Fault::RefusesSome, "--set-aside-after 3"),
];

/// The workload. It needs cluster version 8, and the members must be allowed to call this process.
pub struct Subscribers {
    admin: Client,
    latency: Duration,
    /// Whether the subscriber that hangs is mended by dtm's `unsubscribe` and a retry of its dead letters, and not by a new URL.
    hung_one_leaves: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    HangsOnOneKey,
    Hangs,
    Lags,
    /// It answers 429 with `Retry-After`.
    Overloaded,
    RefusesSome,
    /// It refuses only their first messages. The keys are more than a simulated member keeps in memory.
    RefusesMostKeys,
}

/// How many messages were committed, and what each subscriber took.
pub struct History {
    committed: u64,
    receivers: Vec<Receiver>,
}

struct Receiver {
    name: &'static str,
    fault: Fault,
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    is_mended: AtomicBool,
    /// Without repeats.
    taken: Mutex<Vec<u64>>,
}

/// It repeats a transaction until it knows the outcome, so the committed messages are exactly those below `committed`.
#[derive(Default)]
struct Publisher {
    committed: u64,
    ended_transactions: u64,
}

impl Workload for Subscribers {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let member = cluster.addresses("default")[0];
        let mut receivers = Vec::new();
        for (name, fault, options) in SUBSCRIPTIONS {
            let receiver = Receiver::start(member, name, fault, self.latency)?;
            self.operate("add", name, &format!("{} {options}", receiver.url("old")))?;
            receivers.push(receiver);
        }
        let mut publisher = Publisher::default();
        cluster.client("default", PAUSE, Ok, |member| publisher.publish(*member, MESSAGES_PER_COMMIT));
        eventually(|| publisher.publish(member, MESSAGES_PER_COMMIT))?;

        eventually(|| receivers.iter().try_for_each(|it| it.has_unaffected(publisher.committed)))?;
        eventually(|| publisher.publish(member, BURST_MESSAGES))?;
        let Publisher { committed, .. } = publisher;
        let limit = self.latency * (BURST_MESSAGES / KEYS) as u32 + BURST_SLACK;
        eventually_within(limit, || receivers.iter().try_for_each(|it| it.has_unaffected(committed)))
            .context("healthy subscribers and keys do not keep their rate")?;
        eventually(|| self.check_doctor())?;

        for receiver in &receivers {
            self.mend(member, receiver, committed)?;
        }
        // It is refused until nothing waits for the subscription.
        for receiver in &receivers {
            let name = if receiver.fault == Fault::Overloaded { "heir" } else { receiver.name };
            self.admin.insist(&format!("subscription remove {TOPIC} {name}"), "has no subscription")?;
        }
        Ok(History { committed, receivers })
    }

    fn check(History { committed, receivers }: &History) -> anyhow::Result<String> {
        for Receiver { name, fault, state, .. } in receivers {
            let mut taken = lock(&state.taken).clone();
            // Setting a message aside gives up its order.
            if *fault == Fault::RefusesSome {
                taken.sort_unstable();
            }
            check_order(&taken, if *fault == Fault::Lags { 1 } else { KEYS }, *committed).context(*name)?;
        }
        Ok(format!("{} subscribers got {committed} messages, in order for each key", receivers.len()))
    }
}

impl Subscribers {
    /// `seed` chooses the subscribers' latency, and how the one that hangs is mended.
    pub fn new(cluster: &Cluster, seed: u64) -> Subscribers {
        let latency = Duration::from_millis(LATENCIES_MS[seed as usize % LATENCIES_MS.len()]);
        let hung_one_leaves = (seed / LATENCIES_MS.len() as u64).is_multiple_of(2);
        Subscribers { admin: cluster.althing(0), latency, hung_one_leaves }
    }

    fn operate(&self, verb: &str, name: &str, arguments: &str) -> anyhow::Result<()> {
        eventually(|| self.admin.run(&format!("subscription {verb} {TOPIC} {name} {arguments}"))).map(drop)
    }

    fn check_doctor(&self) -> anyhow::Result<()> {
        std::thread::sleep(DOCTOR_EVERY);
        let report = self.admin.output("doctor --json")?;
        for cause in ["do not take the outbox's messages", "the outbox is behind", "the outbox has set aside"]
        {
            ensure!(report.contains(cause), "doctor does not say {cause:?}");
        }
        let work = self.admin.output("work list --kind delivery")?;
        for (name, fault, _) in SUBSCRIPTIONS {
            let is_listed = work
                .lines()
                .any(|row| row.contains(&format!("/{TOPIC}/{name} ")) && !row.contains(" active "));
            ensure!(is_listed == (fault != Fault::None), "the open work is wrong about {name}:\n{work}");
            let is_named = report.contains(&format!("{name} of the topic"));
            ensure!(is_named == (fault != Fault::None), "doctor is wrong about {name}");
        }
        Ok(())
    }

    fn mend(&self, member: SocketAddr, receiver: &Receiver, committed: u64) -> anyhow::Result<()> {
        let Receiver { name, fault, state, .. } = receiver;
        if *fault == Fault::Overloaded {
            self.operate("add", "heir", &receiver.url("new"))?;
            receiver.unsubscribe(member, "handed_over")?;
            eventually(|| {
                ensure!(!self.admin.run("tx outbox list --json")?.contains(name), "{name} is still called");
                Ok(())
            })?;
        }
        if *fault == Fault::RefusesMostKeys {
            // The delivery starts afresh from the frontier and the parked keys, as under a new leader.
            self.operate("update", name, "--parallel 9")?;
        }
        state.is_mended.store(true, Ordering::Relaxed);
        match fault {
            Fault::Hangs if self.hung_one_leaves => self.leave_and_return(member, receiver, committed),
            Fault::Hangs => self.operate("update", name, &format!("--url {}", receiver.url("new"))),
            Fault::RefusesSome => self.operate("retry", name, "--all"),
            Fault::None | Fault::HangsOnOneKey | Fault::Lags | Fault::Overloaded | Fault::RefusesMostKeys => {
                Ok(())
            }
        }
    }

    fn leave_and_return(
        &self,
        member: SocketAddr,
        receiver: &Receiver,
        committed: u64,
    ) -> anyhow::Result<()> {
        receiver.unsubscribe(member, "set_aside")?;
        self.operate("add", receiver.name, &receiver.url("new"))?;
        // Dead letters are sent one at a time.
        eventually_within(self.latency * committed as u32 + RETRY_SLACK, || {
            self.admin.run(&format!("subscription retry {TOPIC} {} --all", receiver.name))?;
            let taken = lock(&receiver.state.taken).len() as u64;
            ensure!(
                taken == committed,
                "{} has left, and got only {taken} of {committed} messages back",
                receiver.name
            );
            Ok(())
        })
    }
}

impl Fault {
    fn affects(self, message: u64) -> bool {
        match self {
            Fault::None => false,
            Fault::HangsOnOneKey => message.is_multiple_of(KEYS),
            Fault::RefusesMostKeys => message % KEYS < KEYS - 1,
            Fault::RefusesSome => message.is_multiple_of(REFUSED_EVERY),
            Fault::Hangs | Fault::Lags | Fault::Overloaded => true,
        }
    }
}

impl Receiver {
    fn start(
        member: SocketAddr,
        name: &'static str,
        fault: Fault,
        latency: Duration,
    ) -> anyhow::Result<Receiver> {
        let state = Arc::<State>::default();
        let shared = state.clone();
        let address = server::serve_with_bodies(member, move |_, body| {
            body.parse().map_or(400, |message| shared.answer(fault, latency, message))
        })?;
        Ok(Receiver { name, fault, address, state })
    }

    fn url(&self, password: &str) -> String {
        format!("http://shop:{password}@{}/", self.address)
    }

    /// Calls dtm's `unsubscribe`, which must report that `fate` of the backlog.
    fn unsubscribe(&self, member: SocketAddr, fate: &str) -> anyhow::Result<()> {
        let request = format!("GET /api/dtmsvr/unsubscribe?topic={TOPIC}&url={}", self.url("old"));
        let answer = net::json(member, &request, &Value::Null)?;
        ensure!(answer[fate].is_u64(), "unsubscribe answered {answer}");
        Ok(())
    }

    /// A fault of the network can make `refusing` set any message aside, so it is judged only at the end.
    fn has_unaffected(&self, committed: u64) -> anyhow::Result<()> {
        let expected = (0..committed).filter(|message| !self.fault.affects(*message)).count();
        let taken = lock(&self.state.taken).len();
        ensure!(
            taken >= expected || self.fault == Fault::RefusesSome,
            "{} has {taken} of the {expected} messages that it would take",
            self.name
        );
        Ok(())
    }
}

impl State {
    fn answer(&self, fault: Fault, latency: Duration, message: u64) -> u16 {
        let is_affected = fault.affects(message) && !self.is_mended.load(Ordering::Relaxed);
        std::thread::sleep(match fault {
            Fault::Overloaded if is_affected => return 429,
            Fault::RefusesSome if is_affected => return 422,
            Fault::RefusesMostKeys if is_affected && message < KEYS => return 422,
            Fault::Hangs | Fault::HangsOnOneKey if is_affected => HANG,
            Fault::Lags if is_affected => LAG,
            Fault::Lags => Duration::ZERO,
            // Unequal times let a call overtake one that it should have waited for.
            _ => latency / (1 + message % 3) as u32,
        });
        let mut taken = lock(&self.taken);
        if !taken.contains(&message) {
            taken.push(message);
        }
        200
    }
}

impl Publisher {
    fn publish(&mut self, member: SocketAddr, count: u64) -> anyhow::Result<()> {
        let publish = |message: u64| json!({ "publish": TOPIC, "message": message, "key": (message % KEYS).to_string() });
        let operations: Value = (self.committed..self.committed + count).map(publish).collect();
        let body = json!({ "id": format!("{TOPIC}-{}", self.ended_transactions), "operations": operations });
        let response = net::request(member, "POST /althing/v1/transactions", &body.to_string())?;
        match response.status {
            200 => self.committed += count,
            409 => {}
            status => bail!("the outcome is unknown: {status} {}", response.body),
        }
        self.ended_transactions += 1;
        ensure!(response.status == 200, "{}", response.body);
        Ok(())
    }
}

/// `taken` must be the messages below `committed`, with those of each of `keys` keys in order.
fn check_order(taken: &[u64], keys: u64, committed: u64) -> anyhow::Result<()> {
    let mut next: Vec<u64> = (0..keys).collect();
    for message in taken {
        let expected = &mut next[(message % keys) as usize];
        ensure!(*message < committed, "message {message} was not committed");
        ensure!(*message == *expected, "out of order: message {message} came before {expected}");
        *expected += keys;
    }
    ensure!(taken.len() as u64 == committed, "messages are lost: {} of {committed} came", taken.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_different_keys_may_overtake_each_other() {
        assert!(check_order(&[1, 3, 0, 2], 2, 4).is_ok());
        for (taken, complaint) in
            [(&[2, 0, 1, 3][..], "out of order"), (&[0, 1, 2], "lost"), (&[0, 1, 2, 4], "not committed")]
        {
            assert!(check_order(taken, 2, 4).unwrap_err().to_string().contains(complaint));
        }
    }
}
