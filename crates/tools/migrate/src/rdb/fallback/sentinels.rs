//! Keeps a server's Sentinels from failing over while it follows a keyspace.
//!
//! Sentinel counts a master that has become a replica as down. It would promote an old replica, and make the server follow that one. A
//! quorum that cannot be reached prevents this. `SENTINEL REMOVE` would too, but it loses passwords that cannot be read back.

use std::collections::BTreeSet;
use std::time::Duration;

use report::failure::Failure;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::remote::{Fields, Remote};
use crate::endpoint::Endpoint;

/// Added to a quorum, so that the Sentinel itself keeps the value to go back to.
const SUSPENSION: u32 = 1_000;

/// Each Sentinel announces itself here every two seconds.
const HELLO_CHANNEL: &str = "__sentinel__:hello";
const HELLO_WAIT: Duration = Duration::from_secs(5);

const CONNECT_WAIT: Duration = Duration::from_secs(5);
const RESUME_WAIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Those that monitor one server.
#[derive(Default)]
pub(super) struct Sentinels {
    reached: Vec<Sentinel>,
    /// Why any others cannot be used.
    problems: Vec<String>,
}

struct Sentinel {
    remote: Remote,
    /// Its name for the server.
    master: String,
    /// As it was found.
    quorum: u32,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Address {
    host: String,
    port: u16,
    master: String,
}

impl Sentinels {
    /// Those that announce themselves at the server, and all that they know of.
    pub(super) async fn find(server: &Endpoint, login: &[secret::Secret<Vec<u8>>]) -> Sentinels {
        let mut found = Sentinels::default();
        let mut known = listen(server).await.unwrap_or_else(|failure| {
            found.problems.push(failure.what().to_owned());
            BTreeSet::new()
        });
        let mut pending = Vec::from_iter(known.iter().cloned());
        while let Some(Address { host, port, master }) = pending.pop() {
            let mut endpoint = server.clone();
            (endpoint.host, endpoint.port, endpoint.login) = (host, port, login.to_vec());
            match timeout(CONNECT_WAIT, Sentinel::open(endpoint.clone(), master)).await {
                Ok(Ok((sentinel, peers))) => {
                    found.reached.push(sentinel);
                    pending.extend(peers.into_iter().filter(|peer| known.insert(peer.clone())));
                }
                Ok(Err(failure)) => found.problems.push(failure.what().to_owned()),
                Err(_) => found.problems.push(format!("{endpoint} does not answer")),
            }
        }
        found
    }

    pub(super) fn check_complete(&self) -> Result<(), Failure> {
        if self.problems.is_empty() {
            return Ok(());
        }
        Err(Failure::new(format_args!("not every Sentinel can be reconfigured: {}", self.problems.join("; ")))
            .next("start them, or give --sentinel-login, and run this again; SENTINEL RESET makes the others forget one that has gone"))
    }

    /// Fails if a failover has begun before it.
    pub(super) async fn suspend(&mut self) -> Result<(), Failure> {
        for sentinel in &mut self.reached {
            sentinel.set_quorum(SUSPENSION + sentinel.quorum % SUSPENSION).await?;
        }
        for sentinel in &mut self.reached {
            if sentinel.view().await?.get("flags").contains("failover_in_progress") {
                return Err(Failure::new(format_args!(
                    "Sentinel {} is failing over",
                    sentinel.remote.endpoint
                )));
            }
            eprintln!("Sentinel {}: failover of {} is suspended", sentinel.remote.endpoint, sentinel.master);
        }
        Ok(())
    }

    /// Lets them fail over again, once they see the server as a healthy master. Any earlier, they would do so at once.
    pub(super) async fn resume(&mut self) -> Result<(), Failure> {
        let mut suspended = Vec::new();
        for sentinel in &mut self.reached {
            if sentinel.read_quorum().await? >= SUSPENSION {
                // Otherwise it would keep clients away until its next INFO, for up to ten seconds.
                sentinel.remote.call(&["SENTINEL", "RESET", &literal_pattern(&sentinel.master)]).await?;
                suspended.push(sentinel);
            }
        }
        let deadline = Instant::now() + RESUME_WAIT;
        let masters = Vec::from_iter(suspended.iter().map(|it| it.master.clone()));
        for sentinel in suspended {
            let peers = masters.iter().filter(|master| **master == sentinel.master).count() - 1;
            sentinel.await_healthy(peers, deadline).await?;
            sentinel.set_quorum(sentinel.quorum % SUSPENSION).await?;
            eprintln!("Sentinel {}: failover of {} is resumed", sentinel.remote.endpoint, sentinel.master);
        }
        Ok(())
    }
}

impl Sentinel {
    /// Also returns its peers.
    async fn open(endpoint: Endpoint, master: String) -> Result<(Sentinel, Vec<Address>), Failure> {
        let mut remote = Remote::connect(endpoint).await?;
        let words = remote.call(&["SENTINEL", "SENTINELS", &master]).await?;
        let values = |name: &'static str| {
            words.as_chunks::<2>().0.iter().filter(move |pair| pair[0] == name).map(|pair| &pair[1])
        };
        let peers = values("ip")
            .zip(values("port"))
            .filter_map(|(host, port)| Address::new(host, port, &master))
            .collect();
        let mut sentinel = Sentinel { remote, master, quorum: 0 };
        sentinel.quorum = sentinel.read_quorum().await?;
        Ok((sentinel, peers))
    }

    async fn view(&mut self) -> Result<Fields, Failure> {
        self.remote.fields(&["SENTINEL", "MASTER", &self.master]).await
    }

    async fn read_quorum(&mut self) -> Result<u32, Failure> {
        let quorum = self.view().await?.get("quorum").parse::<u32>();
        quorum
            .map_err(|_| Failure::new(format_args!("{} does not answer like Sentinel", self.remote.endpoint)))
    }

    async fn set_quorum(&mut self, quorum: u32) -> Result<(), Failure> {
        self.remote.call(&["SENTINEL", "SET", &self.master, "quorum", &quorum.to_string()]).await.map(drop)
    }

    /// After a reset it has a run id only once it has read `INFO`, and needs its peers to know what a majority is.
    async fn await_healthy(&mut self, peers: usize, deadline: Instant) -> Result<(), Failure> {
        while Instant::now() < deadline {
            let view = self.view().await?;
            let has_peers = view.get("num-other-sentinels").parse().is_ok_and(|known: usize| known >= peers);
            if has_peers
                && !view.get("runid").is_empty()
                && view.get("flags") == "master"
                && view.get("role-reported") == "master"
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(Failure::new(format_args!(
            "Sentinel {} does not see {} as a healthy master, so failover stays suspended",
            self.remote.endpoint, self.master
        ))
        .next("read its log, and run this again"))
    }
}

impl Address {
    /// Sentinel gives a peer whose address is outdated the port 0.
    fn new(host: &str, port: &str, master: &str) -> Option<Address> {
        Some(Address {
            host: host.to_owned(),
            port: port.parse().ok().filter(|port| *port != 0)?,
            master: master.to_owned(),
        })
    }
}

async fn listen(server: &Endpoint) -> Result<BTreeSet<Address>, Failure> {
    let (mut remote, mut heard) = (Remote::connect(server.clone()).await?, BTreeSet::new());
    let subscribers = remote.fields(&["PUBSUB", "NUMSUB", HELLO_CHANNEL]).await?;
    let count: usize = subscribers.get(HELLO_CHANNEL).parse().map_err(Failure::new)?;
    if count == 0 {
        return Ok(heard);
    }
    remote.call(&["SUBSCRIBE", HELLO_CHANNEL]).await?;
    let deadline = Instant::now() + HELLO_WAIT;
    while heard.len() < count
        && let Ok(message) = timeout_at(deadline, remote.read("SUBSCRIBE")).await
    {
        let hello = message?.pop().unwrap_or_default();
        if let [host, port, _, _, master, ..] = Vec::from_iter(String::from_utf8_lossy(&hello).split(','))[..]
        {
            heard.extend(Address::new(host, port, master));
        }
    }
    if heard.is_empty() {
        return Err(Failure::new(format_args!(
            "{count} are connected to {server}, but none announces itself"
        )));
    }
    Ok(heard)
}

/// The glob pattern that matches only `name`.
fn literal_pattern(name: &str) -> String {
    name.chars().flat_map(|it| "*?[\\".contains(it).then_some('\\').into_iter().chain([it])).collect()
}
