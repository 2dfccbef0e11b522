//! At each member, clients of Redis and etcd that would wait a minute for a reply, one that asks for none, a subscriber and a blocked worker.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use cluster::wait::eventually;
use cluster::{http, redis};
use serde_json::json;

use super::neighbours::{self, SCRIPT_CLIENTS};
use crate::applications::incidents::{self, Incidents};
use crate::{Target, Workload, excuses, kv, memcached, net};

const PAUSE: Duration = Duration::from_millis(400);
const PATIENCE: Duration = Duration::from_secs(60);

/// The longest time without an acknowledged write at a member that runs. With syncs of over a second, ZooKeeper takes a third of this to
/// replace a dead leader.
const OUTAGE_MAX: Duration = Duration::from_secs(20);

/// Redis serves every ready client between two scripts. A write that has to travel to the leader may miss a few such rounds.
const OVERTAKERS_MAX: usize = 4 * SCRIPT_CLIENTS;

/// A write without a reply is applied within this time, so a later fault does not explain its loss.
const APPLIED_WITHIN: Duration = Duration::from_secs(10);

/// The workload, with this Redis keyspace. Its [neighbours](super::neighbours) use the same one.
pub struct WaitingClients {
    /// The name of that keyspace.
    pub keyspace: &'static str,
    /// Whether the members have memcached's port.
    pub has_memcached: bool,
}

/// How long the clients waited, and what became of the writes without a reply.
#[derive(Default)]
pub struct History {
    waits: Vec<Wait>,
    long_scripts: Vec<Range<Instant>>,
    unanswered_count: usize,
    /// The keys of those that had no effect, each with the time at which it was sent.
    lost: BTreeMap<String, Instant>,
    incidents: Incidents,
}

/// From a client's first attempt at a write to the acknowledgement.
struct Wait {
    protocol: Protocol,
    member: usize,
    span: Range<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    Redis,
    Etcd,
}

#[derive(Default)]
struct Client {
    redis: Option<redis::Connection>,
    waiting_since: Option<Instant>,
    waits: Vec<Range<Instant>>,
}

/// Connections that stay open, and wait for what a producer at another member sends.
struct Listeners {
    producer: redis::Connection,
    subscriber: redis::Connection,
    worker: redis::Connection,
    /// Of the channel and of the list.
    name: String,
}

/// Keys that were written without a reply, each with the time at which it was sent.
#[derive(Default)]
struct Unanswered {
    redis: BTreeMap<String, Instant>,
    memcached: BTreeMap<String, Instant>,
}

impl Workload for WaitingClients {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let wait = |protocol, port| {
            let clients =
                cluster.pinned_clients(port, PAUSE, |address, it: &mut Client| it.write(protocol, address));
            let waits_of = |(member, client): (usize, Client)| {
                client.waits.into_iter().map(move |span| Wait { protocol, member, span })
            };
            clients.into_iter().enumerate().flat_map(waits_of).collect::<Vec<_>>()
        };
        let (waits, unanswered) = std::thread::scope(|scope| {
            let redis = scope.spawn(|| wait(Protocol::Redis, self.keyspace));
            let etcd = scope.spawn(|| wait(Protocol::Etcd, "default"));
            scope.spawn(|| {
                cluster.pinned_clients(self.keyspace, 2 * PAUSE, |address, kept| {
                    self.notify(cluster, address, kept)
                })
            });
            let send = |address, sent: &mut Unanswered| self.send_and_close(cluster, address, sent);
            let unanswered = cluster.pinned_clients(self.keyspace, PAUSE, send);
            let mut waits = redis.join().ok().context("a client panicked")?;
            waits.extend(etcd.join().ok().context("a client panicked")?);
            anyhow::Ok((waits, unanswered))
        })?;
        // No reply tells when the last writes have been applied.
        std::thread::sleep(PAUSE);
        let mut lost = BTreeMap::new();
        for sent in &unanswered {
            lost.extend(eventually(|| self.find_lost(cluster, sent))?);
        }
        Ok(History {
            waits,
            long_scripts: neighbours::long_scripts(),
            unanswered_count: unanswered.iter().map(|sent| sent.redis.len() + sent.memcached.len()).sum(),
            lost,
            incidents: incidents::all(),
        })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let (mut longest, mut most_overtakers) = (Duration::ZERO, 0);
        for Wait { protocol, member, span } in &history.waits {
            let (name, took) = (member + 1, span.end - span.start);
            ensure!(took <= OUTAGE_MAX, "a client of {protocol:?} at n{name} was not served for {took:.1?}");
            longest = longest.max(took);
            if *protocol == Protocol::Redis {
                let overtakes = |script: &&Range<Instant>| span.start < script.start && script.end < span.end;
                let overtakers = history.long_scripts.iter().filter(overtakes).count();
                ensure!(
                    overtakers <= OVERTAKERS_MAX,
                    "a write at n{name} waited {took:.1?}, while {overtakers} later scripts ran"
                );
                most_overtakers = most_overtakers.max(overtakers);
            }
        }
        for (key, sent) in &history.lost {
            let fault =
                incidents::fault_during(&history.incidents, &(*sent..*sent + APPLIED_WITHIN), APPLIED_WITHIN);
            let fault = fault.with_context(|| {
                format!(
                    "{} writes that asked for no reply are lost, and no fault explains {key}",
                    history.lost.len()
                )
            })?;
            excuses::grant("a write that asked for no reply was lost", fault);
        }
        ensure!(!history.waits.is_empty(), "no write was acknowledged");
        Ok(format!(
            "{} writes waited up to {longest:.1?}, and for up to {most_overtakers} of {} long scripts; {} of {} without a reply were lost",
            history.waits.len(),
            history.long_scripts.len(),
            history.lost.len(),
            history.unanswered_count
        ))
    }
}

impl WaitingClients {
    /// As a short-lived program does.
    fn send_and_close(
        &self,
        cluster: &Target,
        address: SocketAddr,
        sent: &mut Unanswered,
    ) -> anyhow::Result<()> {
        let member = cluster.index_of(self.keyspace, address);
        let key = format!("n{}-{}", member + 1, sent.redis.len());
        let mut connection = net::redis_over(net::connect_with(address, PATIENCE)?)?;
        connection.send_lines(&["client reply off", &format!("sadd unanswered {key}")])?;
        drop(connection);
        sent.redis.insert(key.clone(), Instant::now());
        if self.has_memcached {
            let stream = net::connect_with(cluster.addresses("memcached")[member], PATIENCE)?;
            let mut connection = memcached::log_in(BufReader::new(stream))?;
            let key = format!("item-{key}");
            connection.get_mut().write_all(format!("set {key} 0 0 1 noreply\r\n1\r\n").as_bytes())?;
            sent.memcached.insert(key, Instant::now());
        }
        Ok(())
    }

    fn notify(
        &self,
        cluster: &Target,
        address: SocketAddr,
        kept: &mut Option<Listeners>,
    ) -> anyhow::Result<()> {
        let members = cluster.addresses(self.keyspace);
        let next = members[(cluster.index_of(self.keyspace, address) + 1) % members.len()];
        let mut listeners = kept.take().map_or_else(|| Listeners::connect(address, next), Ok)?;
        listeners.notify()?;
        *kept = Some(listeners);
        Ok(())
    }

    fn find_lost(&self, cluster: &Target, sent: &Unanswered) -> anyhow::Result<BTreeMap<String, Instant>> {
        let members = net::redis(cluster.addresses(self.keyspace)[0])?.call("smembers unanswered")?;
        let mut found: BTreeSet<_> = members.split(' ').map(str::to_owned).collect();
        if self.has_memcached {
            let mut connection =
                memcached::log_in(BufReader::new(net::connect(cluster.addresses("memcached")[0])?))?;
            let keys = Vec::from_iter(sent.memcached.keys().map(String::as_str));
            connection.get_mut().write_all(format!("get {}\r\n", keys.join(" ")).as_bytes())?;
            loop {
                let head = memcached::line(&mut connection)?;
                if head == "END" {
                    break;
                }
                let key = head.strip_prefix("VALUE ").and_then(|rest| rest.split(' ').next());
                found.insert(key.with_context(|| format!("get was answered with {head:?}"))?.to_owned());
                memcached::line(&mut connection)?;
            }
        }
        let lost = sent.redis.iter().chain(&sent.memcached).filter(|(key, _)| !found.contains(*key));
        Ok(lost.map(|(key, at)| (key.clone(), *at)).collect())
    }
}

impl Listeners {
    fn connect(address: SocketAddr, other: SocketAddr) -> anyhow::Result<Listeners> {
        let connect = |address| net::redis_over(net::connect_with(address, PATIENCE)?);
        let mut producer = connect(other)?;
        // The worker of a member that has died may still wait for its own list.
        let name = format!("news-{}", producer.call("incr listeners")?);
        let mut listeners =
            Listeners { producer, subscriber: connect(address)?, worker: connect(address)?, name };
        listeners.subscriber.call(&format!("subscribe {}", listeners.name))?;
        listeners.block().map(|()| listeners)
    }

    fn block(&mut self) -> anyhow::Result<()> {
        self.worker.send_lines(&[format!("brpop {} 0", self.name)])
    }

    fn notify(&mut self) -> anyhow::Result<()> {
        let Listeners { producer, subscriber, worker, name } = self;
        for (command, listener) in [("publish", subscriber), ("lpush", worker)] {
            producer.call(&format!("{command} {name} hello"))?;
            // Only the text is kept, so that the end of this wait does not count as giving up.
            let heard = listener.read_text().map_err(|error| anyhow!("{command} is not heard: {error:#}"))?;
            ensure!(heard.ends_with("hello"), "{command} is heard as {heard}");
        }
        self.block()
    }
}

impl Client {
    fn write(&mut self, protocol: Protocol, address: SocketAddr) -> anyhow::Result<()> {
        let since = *self.waiting_since.get_or_insert_with(Instant::now);
        match protocol {
            Protocol::Redis => {
                let mut connection = match self.redis.take() {
                    Some(connection) => connection,
                    None => net::redis_over(self.connect(address)?)?,
                };
                connection.call(&format!("set lock-{address} holder px 3000"))?;
                self.redis = Some(connection);
            }
            Protocol::Etcd => {
                let put = json!({ "key": kv::encode("patient") });
                http::json_over(self.connect(address)?, "POST /v3/kv/put", &net::authorization(), &put)?;
            }
        }
        self.waiting_since = None;
        self.waits.push(since..Instant::now());
        Ok(())
    }

    /// The time in which the member is down does not count as a wait.
    fn connect(&mut self, address: SocketAddr) -> anyhow::Result<TcpStream> {
        net::connect_with(address, PATIENCE).inspect_err(|_| self.waiting_since = None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::applications::incidents::Incident;

    #[test]
    fn a_write_may_wait_but_not_without_end_and_not_for_many_later_scripts() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let holds = |answered, scripts: Range<u64>| {
            WaitingClients::check(&History {
                waits: vec![Wait { protocol: Protocol::Redis, member: 0, span: at(10)..at(answered) }],
                long_scripts: vec![at(scripts.start)..at(scripts.end); OVERTAKERS_MAX + 1],
                ..History::default()
            })
            .is_ok()
        };
        assert!(holds(20, 9..12), "those scripts came first");
        assert!(!holds(20, 11..12) && !holds(31, 9..12));
    }

    #[test]
    fn only_a_fault_excuses_the_loss_of_a_write_without_a_reply() {
        let now = Instant::now();
        let holds = |incidents| {
            WaitingClients::check(&History {
                waits: vec![Wait { protocol: Protocol::Etcd, member: 0, span: now..now }],
                lost: [("n1-0".to_owned(), now)].into(),
                incidents,
                ..History::default()
            })
            .is_ok()
        };
        assert!(holds(vec![(Incident::Disturbance("kill"), now..now)]) && !holds(Vec::new()));
    }
}
