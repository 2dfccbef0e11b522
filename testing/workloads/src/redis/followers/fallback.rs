//! A fallback that lacks commands is never sent one, is never called current while it lacks a write, and has every write after a switch.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use redis_machine::fallback::{LinkState, NAME_PREFIX, PortReport, Record, Registration, Step};
use redis_machine::replication::FollowerLimits;
use types::Wire;
use types::sync::lock;

use super::follower::Follower;
use super::{ABSENCE, APPEND, PAUSE};
use crate::{Target, Workload, net};

/// What a [`Follower`] cannot apply. Clients cause both, and an expiring field also keeps it from getting a snapshot.
const MISSING_COMMANDS: [&str; 2] = ["restore", "hpexpireat"];
const EXPIRING_FIELD: &str =
    "redis.call('hset', 'cart', 'f', 1) return redis.call('hpexpire', 'cart', 900, 'fields', 1, 'f')";

const STEPS_PER_VISIT: usize = 60;
const FENCE_MS: u32 = 15_000;

/// A writer, a fallback and an operator, in the keyspace with this name. Every member must host it.
pub struct Fallback(pub &'static str);

/// What they saw. Counts are lengths of the journal.
#[derive(Default)]
pub struct History {
    /// The highest count that a writer was told.
    acknowledged: usize,
    /// The count that the fallback holds.
    held: usize,
    /// How often the fallback was called current.
    confirmations: usize,
    copies: usize,
    faults: Vec<String>,
}

struct Run<'a> {
    cluster: &'a Target,
    keyspace: &'static str,
    history: Mutex<History>,
    is_promoted: AtomicBool,
}

impl Workload for Fallback {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let run =
            Run { cluster, keyspace: self.0, history: Mutex::default(), is_promoted: AtomicBool::new(false) };
        thread::scope(|scope| {
            scope.spawn(|| cluster.client(self.0, PAUSE, net::redis, |it| run.write(it)));
            scope.spawn(|| run.follow());
            let switched = run.operate();
            run.is_promoted.store(true, Ordering::Relaxed);
            switched
        })?;
        // A writer that nobody has stopped. The check fails if it is acknowledged.
        cluster.read_everywhere(self.0, |address| match run.write(&mut net::redis(address)?) {
            Err(refusal) if format!("{refusal:#}").contains("READONLY") => Ok(()),
            outcome => outcome,
        })?;
        eventually(|| run.change(cluster.addresses("default")[0], &Step::Remove))?;
        Ok(std::mem::take(&mut *lock(&run.history)))
    }

    fn check(
        History { acknowledged, held, confirmations, copies, faults }: &History,
    ) -> anyhow::Result<String> {
        ensure!(faults.is_empty(), "the fallback is wrong: {}", faults[0]);
        ensure!(
            held >= acknowledged,
            "after the switch the fallback has {held} appends, but {acknowledged} were acknowledged"
        );
        Ok(format!(
            "{held} appends reached a fallback in {copies} copies; it was called current {confirmations} times"
        ))
    }
}

impl Run<'_> {
    fn write(&self, connection: &mut cluster::redis::Connection) -> anyhow::Result<()> {
        connection.send([vec!["eval", APPEND, "0", "1"]])?;
        let count: usize = connection.read_text()?.parse()?;
        {
            let mut history = lock(&self.history);
            history.acknowledged = history.acknowledged.max(count);
        }
        connection.send([match count % 24 {
            10 => vec!["sort", "journal", "limit", "0", "2", "store", "queue"],
            20 => vec!["eval", EXPIRING_FIELD, "0"],
            _ => return Ok(()),
        }])?;
        connection.read_text().map(drop)
    }

    /// As Redis does, it returns to a member that has cut it off. It also moves on now and then.
    fn follow(&self) {
        let mut follower = Follower::named(NAME_PREFIX);
        let is_following = || !self.is_promoted.load(Ordering::Relaxed);
        let addresses = self.cluster.addresses(self.keyspace).iter().flat_map(|address| [address; 3]);
        for address in addresses.cycle().take_while(|_| is_following()) {
            let visit = follower.connect(*address).and_then(|mut link| {
                (0..STEPS_PER_VISIT).take_while(|_| is_following()).try_for_each(|_| {
                    lock(&self.history).held = follower.data.get("journal").map_or(0, Vec::len);
                    follower.acknowledge(&mut link)?;
                    follower.step(&mut link)
                })
            });
            if visit.is_err() {
                sleep(ABSENCE);
            }
        }
        let mut history = lock(&self.history);
        history.faults.append(&mut follower.faults);
        history.copies = follower.replaced_journals.len();
    }

    /// Registers the fallback, keeps asking whether it is current, and at the end takes the steps of `althing fallback switch`.
    fn operate(&self) -> anyhow::Result<()> {
        let limits =
            FollowerLimits { missing_commands: MISSING_COMMANDS.map(str::to_owned).into(), databases: 1 };
        let server = Registration {
            name: NAME_PREFIX.to_owned(),
            address: "old:6379".to_owned(),
            version: "Redis 7.0".to_owned(),
            limits,
        };
        let (register, members) = (Step::Register(server), self.cluster.addresses("default"));
        let mut is_registered = false;
        for member in members.iter().cycle().take_while(|_| !self.cluster.is_finishing()) {
            is_registered = is_registered || self.change(*member, &register).is_ok();
            // Under faults, the answer may well be no.
            self.drain(*member).ok();
            sleep(ABSENCE);
        }
        let mut id = 0;
        eventually(|| {
            id += 1;
            self.change(members[0], &Step::Fence { id, duration_ms: FENCE_MS })?;
            self.drain(members[0])?;
            self.change(members[0], &Step::Seal(id))
        })
    }

    fn drain(&self, member: SocketAddr) -> anyhow::Result<()> {
        let acknowledged = lock(&self.history).acknowledged;
        let link = LinkState::among(&self.call::<Vec<PortReport>>(member, "GET", "/ports", &[])?);
        ensure!(link == LinkState::Current, "the fallback {link}");
        let history = &mut *lock(&self.history);
        history.confirmations += 1;
        if history.held < acknowledged {
            history
                .faults
                .push(format!("it was called current with {} of {acknowledged} appends", history.held));
        }
        Ok(())
    }

    fn change(&self, member: SocketAddr, step: &Step) -> anyhow::Result<()> {
        self.call::<Record>(member, "POST", "", &step.to_bytes()).map(drop)
    }

    /// These routes have binary bodies.
    fn call<T: Wire>(&self, member: SocketAddr, method: &str, route: &str, body: &[u8]) -> anyhow::Result<T> {
        let (keyspace, login, len) = (self.keyspace, net::authorization(), body.len());
        let head = format!(
            "{method} /althing/v1/redis/{keyspace}/fallback{route} HTTP/1.0\r\nHost: localhost\r\n{login}Content-Length: {len}\r\n\r\n"
        );
        let (mut stream, mut response) = (net::connect(member)?, Vec::new());
        stream.write_all(&[head.as_bytes(), body].concat())?;
        stream.read_to_end(&mut response)?;
        ensure!(response.starts_with(b"HTTP/1.0 200"), "{}", response.escape_ascii());
        let head_len =
            response.windows(4).position(|it| it == b"\r\n\r\n").context("the response is cut short")?;
        Ok(T::from_bytes(response.split_off(head_len + 4).into())?)
    }
}
