//! Several connections write to one member at the same moment, so that it merges their writes. Each write has a number of its own, which
//! must be its reply, and in the end its value.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use cluster::redis::{Connection, Reply};

use crate::inserts::Set;
use crate::memcached::{Items, line};
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_secs(1);

/// How many writes each connection sends at once.
const PIPELINES: [u64; 5] = [1, 1, 2, 1, 3];

/// They are in different shards, if there are two.
const HASHES: [&str; 2] = ["crowd:{a}", "crowd:{b}"];

/// A service that can add a number to a counter of its own, which starts at zero. Every method fails if the connection does.
pub trait Counters: Send + Sync + 'static {
    /// A client's connection to one member.
    type Connection;

    /// The name of the members' port.
    fn port(&self) -> &str;

    /// Connects to that port of one member.
    fn connect(&self, address: SocketAddr) -> anyhow::Result<Self::Connection>;

    /// Sends a write for each number, and does not wait.
    fn send(&self, connection: &mut Self::Connection, numbers: Range<u64>) -> anyhow::Result<()>;

    /// The next reply's number. `None` if the write belongs to another member.
    fn receive(&self, connection: &mut Self::Connection) -> anyhow::Result<Option<u64>>;

    /// The counters that exist. Those below `sent` have been tried.
    fn read(&self, connection: &mut Self::Connection, sent: u64) -> anyhow::Result<BTreeMap<u64, u64>>;
}

/// Fields of hashes, in the Redis keyspace with this name.
pub struct HashFields(pub &'static str);

/// A workload, and a crowd beside it.
pub struct WithCrowd<W, C>(pub W, pub C);

/// What the crowd was told, and what was found.
#[derive(Default)]
pub struct History {
    sent: u64,
    /// The reply to each write that got one.
    replies: BTreeMap<u64, u64>,
    /// By member.
    found: Vec<BTreeMap<u64, u64>>,
}

impl<W: Workload, C: Counters> Workload for WithCrowd<W, C> {
    type History = (W::History, History);

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let WithCrowd(workload, counters) = self;
        std::thread::scope(|scope| {
            let crowd = scope.spawn(|| run_crowd(counters, cluster));
            let history = workload.run(cluster).inspect_err(|_| cluster.finish());
            let crowd = crowd.join().map_err(|_| anyhow!("the crowd panicked"))?;
            Ok((history?, crowd?))
        })
    }

    fn check((history, crowd): &Self::History) -> anyhow::Result<String> {
        let crowd = crowd.check()?;
        Ok(format!("{}; {crowd}", W::check(history)?))
    }
}

fn run_crowd<C: Counters>(counters: &C, cluster: &Target) -> anyhow::Result<History> {
    let mut history = History::default();
    let connect = |address| PIPELINES.iter().map(|_| counters.connect(address)).collect();
    let write = |connections: &mut Vec<C::Connection>| {
        let mut numbers = history.sent..;
        for (connection, count) in connections.iter_mut().zip(PIPELINES) {
            history.sent += count;
            counters.send(connection, history.sent - count..history.sent)?;
        }
        for (connection, count) in connections.iter_mut().zip(PIPELINES) {
            for number in numbers.by_ref().take(count as usize) {
                history.replies.extend(counters.receive(connection)?.map(|reply| (number, reply)));
            }
        }
        Ok(())
    };
    cluster.client(counters.port(), PAUSE, connect, write);
    let read = |address| counters.read(&mut counters.connect(address)?, history.sent);
    Ok(History { found: cluster.read_everywhere(counters.port(), read)?, ..history })
}

impl History {
    fn check(&self) -> anyhow::Result<String> {
        if let Some((number, reply)) = self.replies.iter().find(|(number, reply)| number != reply) {
            bail!("write {number} got the reply {reply}: it is another write's, or this one ran twice");
        }
        let acknowledged = BTreeSet::from_iter(self.replies.keys());
        for (found, member) in self.found.iter().zip(1..) {
            if let Some((number, value)) = found.iter().find(|(number, value)| number != value) {
                bail!("write {number} ran more than once: n{member} has {value}");
            }
            let lost = Vec::from_iter(acknowledged.iter().filter(|number| !found.contains_key(number)));
            ensure!(lost.is_empty(), "acknowledged writes of the crowd are lost at n{member}: {lost:?}");
        }
        Ok(format!("{} simultaneous writes got their own replies", acknowledged.len()))
    }
}

impl Counters for HashFields {
    type Connection = Connection;

    fn port(&self) -> &str {
        self.0
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<Connection> {
        net::redis(address)
    }

    fn send(&self, connection: &mut Connection, numbers: Range<u64>) -> anyhow::Result<()> {
        let hash = HASHES[numbers.start as usize % HASHES.len()];
        connection
            .send_lines(&Vec::from_iter(numbers.map(|number| format!("hincrby {hash} {number} {number}"))))
    }

    fn receive(&self, connection: &mut Connection) -> anyhow::Result<Option<u64>> {
        match connection.read()? {
            Reply::Error(error) if error.starts_with("MOVED") => Ok(None),
            Reply::Error(error) => bail!(error),
            // Whatever is no number cannot be this write's reply either.
            reply => Ok(Some(reply.flat().parse().unwrap_or(u64::MAX))),
        }
    }

    fn read(&self, connection: &mut Connection, _sent: u64) -> anyhow::Result<BTreeMap<u64, u64>> {
        // With shards, any member then answers. Without them it is an error, and is not needed.
        connection.send_lines(&["readonly"])?;
        connection.read()?;
        let mut numbers = Vec::new();
        for hash in HASHES {
            for word in connection.call(&format!("hgetall {hash}"))?.split_whitespace() {
                numbers.push(word.parse()?);
            }
        }
        Ok(numbers.as_chunks().0.iter().map(|[number, value]| (*number, *value)).collect())
    }
}

impl Counters for Items {
    type Connection = BufReader<TcpStream>;

    fn port(&self) -> &str {
        Set::port(self)
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<BufReader<TcpStream>> {
        Set::connect(self, address)
    }

    /// The first run of a write creates the counter, and a second would increment it.
    fn send(&self, connection: &mut BufReader<TcpStream>, numbers: Range<u64>) -> anyhow::Result<()> {
        let lines = Vec::from_iter(numbers.map(|number| format!("ma crowd{number} N0 J{number} v\r\n")));
        Ok(connection.get_mut().write_all(lines.concat().as_bytes())?)
    }

    fn receive(&self, connection: &mut BufReader<TcpStream>) -> anyhow::Result<Option<u64>> {
        let head = line(connection)?;
        ensure!(head.starts_with("VA "), "ma was answered with {head:?}");
        Ok(Some(line(connection)?.parse().unwrap_or(u64::MAX)))
    }

    fn read(&self, connection: &mut BufReader<TcpStream>, sent: u64) -> anyhow::Result<BTreeMap<u64, u64>> {
        let mut found = BTreeMap::new();
        for keys in Vec::from_iter((0..sent).map(|number| format!("crowd{number}"))).chunks(100) {
            connection.get_mut().write_all(format!("get {}\r\n", keys.join(" ")).as_bytes())?;
            while let Some(head) = Some(line(connection)?).filter(|head| head != "END") {
                let number = head.strip_prefix("VALUE crowd").and_then(|rest| rest.split(' ').next());
                let number = number.with_context(|| format!("get was answered with {head:?}"))?;
                found.insert(number.parse()?, line(connection)?.parse()?);
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_connections_reply_and_a_repeated_or_lost_write_are_rejected() {
        let check = |replies: &[(u64, u64)], found: &[(u64, u64)]| {
            let (replies, found) = (replies.iter().copied().collect(), vec![found.iter().copied().collect()]);
            History { sent: 3, replies, found }.check().map_err(|error| error.to_string())
        };
        assert!(check(&[(1, 1)], &[(1, 1), (2, 2)]).is_ok(), "an unanswered write may take effect");
        assert!(check(&[(1, 1), (2, 1)], &[(1, 1), (2, 2)]).unwrap_err().contains("another write's"));
        assert!(check(&[(1, 1)], &[(1, 1), (2, 4)]).unwrap_err().contains("more than once"));
        assert!(check(&[(1, 1)], &[(2, 2)]).unwrap_err().contains("lost"));
    }
}
