//! `althing demo failover`: starts three members on free ports, writes, kills the leader, and counts what survived.

use std::fmt::Display;
use std::io::{self, Write};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use client::Client;
use client::proto::pb;
use consensus_dispatch::ProtocolName;
use process_kit::{block_on, shutdown_requested};
use report::failure::{self, Failure, Outcome};
use rustix::process::{Pid, Signal, kill_process};

use crate::memory_dir::MemoryDir;
use crate::nodes::{Nodes, RESTART_DELAY};
use crate::options::Options;
use crate::plan::Plan;
use crate::reservation::Reservation;

const WRITES_BEFORE_KILL: usize = 100;
const WRITES: usize = 200;
/// How long each wait may last.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Succeeds if every member ends with every acknowledged write.
///
/// # Errors
/// A member does not start or answer, or the user interrupts.
pub fn show_failover() -> Outcome {
    let dir = MemoryDir::create()?;
    let options = Options {
        nodes: Some(3),
        consensus: ProtocolName::Raft,
        data_dir: None,
        base_port: 0,
        listen: Vec::new(),
        zones: Vec::new(),
        restarts: true,
        demo: false,
    };
    let mut plan = Plan::new(&options, dir.path.clone())?;
    let _reservations = move_to_free_ports(&mut plan)?;
    let mut nodes = Nodes::start(plan)?;
    block_on(Box::pin(async {
        tokio::select! {
            why = shutdown_requested(false) => Err(Failure::new(why)),
            outcome = show(&mut nodes) => outcome,
        }
    }))
}

fn move_to_free_ports(plan: &mut Plan) -> Result<Vec<Reservation>, Failure> {
    let mut reservations = Vec::new();
    for port in plan.nodes.iter_mut().flat_map(|node| [&mut node.client_port, &mut node.peer_port]) {
        let free = Reservation::new(0)
            .map_err(|error| Failure::new(format_args!("cannot find a free port: {error}")))?;
        *port = free.port;
        reservations.push(free);
    }
    Ok(reservations)
}

async fn show(nodes: &mut Nodes) -> Outcome {
    let members = nodes.plan().nodes.clone();
    let clients: Vec<Client> = members.iter().map(|member| Client::to(&[member.endpoint()])).collect();
    say("Failover: a cluster loses its leader, and must keep every write that it has acknowledged.")?;

    say("\n1. Start three real members, with temporary data. They elect a leader by Raft.")?;
    for (member, client) in members.iter().zip(&clients) {
        count(nodes, client).await?;
        say(format_args!("   │ {} serves at {}", member.name, member.endpoint()))?;
    }

    say("\n2. Write. The leader acknowledges a write only once two of the three have stored it.")?;
    write(nodes, &clients[0], 1..=WRITES_BEFORE_KILL).await?;
    let (old, term) = leader(nodes, &clients).await?;
    let name = &members[old].name;
    say(format_args!("   │ {WRITES_BEFORE_KILL} writes acknowledged; {name} leads term {term}"))?;

    say("\n3. Kill the leader, and keep writing. The other two are a majority, so they elect a new one.")?;
    let killed_at = Instant::now();
    let pid = kill(nodes, old).await?;
    say(format_args!("   │ kill -9 {pid} ({name})"))?;
    let survivor = &clients[(old + 1) % clients.len()];
    let next = WRITES_BEFORE_KILL + 1;
    write(nodes, survivor, next..=next).await?;
    let pause = killed_at.elapsed().as_millis();
    say(format_args!("   │ the next write was acknowledged {pause} ms after the kill"))?;
    write(nodes, survivor, next + 1..=WRITES).await?;
    let (new, term) = leader(nodes, &clients).await?;
    say(format_args!("   │ {WRITES} writes acknowledged; {} leads term {term}", members[new].name))?;

    say(format_args!(
        "\n4. Restart {name}, which fetches what it missed. Read everything back at each member."
    ))?;
    nodes.restart_due(Instant::now() + RESTART_DELAY)?;
    let mut lost = 0;
    for (member, client) in members.iter().zip(&clients) {
        let found = count(nodes, client).await?;
        say(format_args!("   │ {} has {found} of {WRITES}", member.name))?;
        lost = lost.max(WRITES - found);
    }
    say(format_args!("\nVerdict: {WRITES} writes acknowledged, {lost} lost."))?;
    failure::verdict(lost == 0)
}

/// On a closed pipe, `output::line` would exit without removing the members' data.
fn say(text: impl Display) -> Result<(), Failure> {
    writeln!(io::stdout(), "{text}")
        .map_err(|error| Failure::new(format_args!("cannot write to standard output: {error}")))
}

/// Returns the process id, once the process has ended.
async fn kill(nodes: &mut Nodes, index: usize) -> Result<Pid, Failure> {
    let pid = nodes.pid(index).and_then(|pid| Pid::from_raw(pid.cast_signed()));
    let pid = pid.ok_or_else(|| Failure::new("the leader has ended by itself"))?;
    kill_process(pid, Signal::KILL)
        .map_err(|error| Failure::new(format_args!("cannot kill the leader: {error}")))?;
    while nodes.pid(index).is_some() {
        tokio::time::sleep(RETRY_DELAY).await;
        nodes.reap(Instant::now(), true);
    }
    Ok(pid)
}

/// The leader's index and term.
async fn leader(nodes: &mut Nodes, clients: &[Client]) -> Result<(usize, u64), Failure> {
    let running: Vec<usize> = (0..clients.len()).filter(|index| nodes.pid(*index).is_some()).collect();
    retry(nodes, async || {
        for &index in &running {
            let status = client::ServerStatus::from(clients[index].read(&pb::StatusRequest {}).await?);
            if status.leader == status.member {
                return Ok((index, status.term));
            }
        }
        Err(Failure::new("no member leads"))
    })
    .await
}

fn order(number: usize) -> pb::PutRequest {
    let key = format!("order/{number}").into();
    pb::PutRequest { key, value: format!("parcel {number}").into(), ..Default::default() }
}

/// Repeats each write until it is acknowledged, and never after that.
async fn write(nodes: &mut Nodes, client: &Client, numbers: RangeInclusive<usize>) -> Result<(), Failure> {
    for request in numbers.map(order) {
        retry(nodes, async || client.write(&request).await).await?;
    }
    Ok(())
}

/// How many of the orders a member has, with the right value.
async fn count(nodes: &mut Nodes, client: &Client) -> Result<usize, Failure> {
    let request = pb::RangeRequest { key: "order/".into(), range_end: "order0".into(), ..Default::default() };
    let found = retry(nodes, async || client.read(&request).await).await?.kvs;
    let is_found = |put: &pb::PutRequest| found.iter().any(|kv| kv.key == put.key && kv.value == put.value);
    Ok((1..=WRITES).map(order).filter(is_found).count())
}

/// Gives up after [`TIMEOUT`], or when a member ends by itself.
async fn retry<T>(nodes: &mut Nodes, attempt: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(death) = nodes.reap(Instant::now(), false).pop() {
            let name = &nodes.plan().nodes[death.index].name;
            return Err(Failure::new(format_args!("{name} has ended: {}", death.how)));
        }
        match attempt().await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_DELAY).await,
            result => return result,
        }
    }
}
