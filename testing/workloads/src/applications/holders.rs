//! Locks as Consul's Go library takes them: a session holds a key, and a blocking query tells the holder when that ends.
//!
//! Each member has the usual holder of one lock, and a standby for its neighbour's lock, which works briefly and hands it back.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::http;
use serde_json::{Value, json};

use super::incidents::{self, Incident, overlap};
use crate::{Target, Workload, excuses, net};

const PAUSE: Duration = Duration::from_secs(1);
/// A session ends after twice this time without a renewal.
const TTL: &str = "10s";
/// Longer than a pause and a request, which is how late a client may look at its query.
const LOCK_DELAY: &str = "3s";
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// The workload.
#[derive(Clone, Copy, Debug)]
pub enum Holders {
    /// At the client ports. Only its TTL ends a session.
    OnSharedNode,
    /// At the members' own nodes. A session also ends with its node's `serfHealth`, and has Consul's usual lock delay.
    OnOwnNodes,
}

/// A time in which a client took itself for the holder.
#[derive(Debug)]
pub struct Tenure {
    lock: usize,
    member: usize,
    span: Range<Instant>,
}

#[derive(Default)]
struct Contender {
    session: Option<String>,
    /// Since when it holds the lock, and its blocking query.
    held: Option<(Instant, Option<TcpStream>)>,
    has_started: bool,
    tenures: Vec<Tenure>,
}

impl Holders {
    /// The port of a member's own node.
    pub const NODE_PORT: &str = "consul.node";

    fn port(self) -> &'static str {
        match self {
            Holders::OnSharedNode => "default",
            Holders::OnOwnNodes => Holders::NODE_PORT,
        }
    }

    fn key(self, lock: usize) -> String {
        match self {
            Holders::OnSharedNode => format!("/v1/kv/holders/{lock}"),
            Holders::OnOwnNodes => format!("/v1/kv/node-holders/{lock}"),
        }
    }

    fn session(self) -> Value {
        match self {
            Holders::OnSharedNode => {
                json!({ "TTL": TTL, "LockDelay": LOCK_DELAY, "Checks": [], "NodeChecks": [] })
            }
            Holders::OnOwnNodes => json!({ "TTL": TTL }),
        }
    }
}

impl Workload for Holders {
    type History = (Vec<Tenure>, Vec<(Incident, Range<Instant>)>);

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let count = cluster.addresses("default").len();
        let contend = |is_standby: bool| {
            let step = |address, contender: &mut Contender| {
                let member = cluster.index_of(self.port(), address);
                contender.step(*self, address, member, (member + usize::from(is_standby)) % count, is_standby)
            };
            let mut contenders = cluster.pinned_clients(self.port(), PAUSE, step);
            for (member, contender) in contenders.iter_mut().enumerate() {
                contender.stop_working(member, (member + usize::from(is_standby)) % count);
            }
            contenders.into_iter().flat_map(|contender| contender.tenures).collect::<Vec<_>>()
        };
        std::thread::scope(|scope| {
            let standbys = scope.spawn(|| contend(true));
            let mut tenures = contend(false);
            tenures.extend(standbys.join().ok().context("a standby panicked")?);
            Ok((tenures, incidents::all()))
        })
    }

    fn check((tenures, incidents): &Self::History) -> anyhow::Result<String> {
        ensure!(!tenures.is_empty(), "nobody held a lock");
        for old in tenures {
            let is_rival = |new: &&Tenure| new.lock == old.lock && new.member != old.member;
            for new in tenures.iter().filter(is_rival).filter(|new| old.span.contains(&new.span.start)) {
                let fault = incidents.iter().find_map(|(incident, span)| match *incident {
                    Incident::Silence(member) if member == old.member && overlap(span, &old.span) => {
                        incident.fault()
                    }
                    Incident::WrongClock if span.contains(&new.span.start) => incident.fault(),
                    _ => None,
                });
                let fault = fault.with_context(|| {
                    let late = old.span.end - new.span.start;
                    format!(
                        "the holder at n{} was told {late:.1?} after its successor started",
                        old.member + 1
                    )
                })?;
                excuses::grant("a lock's holder was told late", fault);
            }
        }
        Ok(format!("{} holders, each told before its successor started", tenures.len()))
    }
}

impl Contender {
    fn step(
        &mut self,
        kind: Holders,
        address: SocketAddr,
        member: usize,
        lock: usize,
        is_standby: bool,
    ) -> anyhow::Result<()> {
        let key = kind.key(lock);
        let session = match self.session.clone() {
            Some(session) => session,
            None => {
                let created = call(address, "PUT /v1/session/create", &kind.session().to_string())?;
                let id = serde_json::from_str::<Value>(&created.body)?["ID"].as_str().map(str::to_owned);
                self.session.insert(id.context("no session was created")?).clone()
            }
        };
        let renewed = call(address, &format!("PUT /v1/session/renew/{session}"), "");
        let has_expired = renewed.as_ref().is_ok_and(|answer| answer.status == 404);
        match &mut self.held {
            _ if has_expired => {
                self.stop_working(member, lock);
                self.session = None;
            }
            Some((_, query)) => {
                if is_standby || !still_holds(address, &key, &session, query) {
                    self.stop_working(member, lock);
                    self.session = None;
                    call(address, &format!("PUT {key}?release={session}"), "")?;
                }
            }
            // At first it lets the usual holder win.
            None if is_standby && !std::mem::replace(&mut self.has_started, true) => {}
            None => {
                if call(address, &format!("PUT {key}?acquire={session}"), "")?.body.trim() == "true" {
                    self.held = Some((Instant::now(), None));
                }
            }
        }
        let status = renewed?.status;
        ensure!(status == 200, "a renewal gets {status}");
        Ok(())
    }

    fn stop_working(&mut self, member: usize, lock: usize) {
        let tenure = |(since, _)| Tenure { lock, member, span: since..Instant::now() };
        self.tenures.extend(self.held.take().map(tenure));
    }
}

/// Any answer of the query makes the holder look again, and any error tells it that the lock is lost.
fn still_holds(address: SocketAddr, key: &str, session: &str, query: &mut Option<TcpStream>) -> bool {
    let is_waiting =
        |stream: &mut TcpStream| stream.read(&mut [0]).is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
    if !query.as_mut().is_some_and(is_waiting) {
        *query = watch(address, key, session).ok();
    }
    query.is_some()
}

fn watch(address: SocketAddr, key: &str, session: &str) -> anyhow::Result<TcpStream> {
    let answer = call(address, &format!("GET {key}?consistent"), "")?;
    ensure!(answer.status == 200 && answer.body.contains(session), "the lock is lost");
    let index =
        answer.head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).context("no index")?;
    let mut stream = net::connect_with(address, CLIENT_TIMEOUT)?;
    write!(
        stream,
        "GET {key}?consistent&index={index} HTTP/1.1\r\nHost: consul\r\n{}\r\n",
        net::authorization()
    )?;
    stream.set_nonblocking(true)?;
    Ok(stream)
}

fn call(address: SocketAddr, target: &str, body: &str) -> anyhow::Result<http::Response> {
    http::request(net::connect_with(address, CLIENT_TIMEOUT)?, target, &net::authorization(), body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_that_is_told_late_is_rejected_unless_its_member_was_silent() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let holds = |told, incident| {
            let old = Tenure { lock: 0, member: 0, span: at(0)..at(told) };
            let new = Tenure { lock: 0, member: 1, span: at(20)..at(21) };
            Holders::check(&(vec![old, new], vec![(incident, at(5)..at(30))])).is_ok()
        };
        assert!(holds(19, Incident::Disturbance("cut")) && holds(30, Incident::Silence(0)));
        assert!(!holds(30, Incident::Disturbance("cut")) && !holds(30, Incident::Silence(1)));
    }
}
