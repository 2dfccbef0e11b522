//! A second cluster follows the first. Under faults in both and between them, the operator switches over and back, and
//! moves the clients each time. The workloads notice nothing but errors, so their checkers judge the two clusters as one.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::Client;
use cluster::wait::{PATIENCE, eventually};
use event_schema::Kind;
use operator::Machines;
use serde_json::{Value, json};
use sim_env::Machine;
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::Schedule;
use types::Rng;
use workloads::net;

use crate::mix::Feature;
use crate::scenario::{ROOT, arm, await_replicas, settle};
use crate::schedule;
use crate::setup::{Setup, pick};
use crate::site::Site;
use crate::{journal, processes};

/// The operator's actions that mean the same whichever cluster is the primary.
pub const ACTIONS: [&str; 6] = ["kill", "stop", "rolling-restart", "fail-call", "reshard", "quorum-reads"];

/// One way.
pub const LINK_DELAY: Duration = Duration::from_millis(40);
/// The clients' addresses are those of the first cluster, and lead to the primary. The operator finds the first cluster here.
const OPERATOR_SUBNET: u8 = 2;
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// The second cluster, and the link to it.
pub struct Pair {
    pub mirror: Site,
    /// By the subnet of the sender.
    is_cut: Arc<[AtomicBool; 2]>,
}

/// A cluster, as the operator sees it.
struct Side {
    admin: Client,
    /// The addresses at which the operator always finds its members.
    addresses: Vec<Ipv4Addr>,
    machines: Vec<Machine>,
    port: u16,
}

impl Pair {
    fn start(source: &mut Site) -> anyhow::Result<Pair> {
        let members = pick(&mut source.rng, &[3, source.setup.members, 4]);
        let mut setup = Setup { seed: !source.setup.seed, members, ..source.setup.clone() };
        setup.mix.features.retain(|feature| *feature != Feature::Zones);
        let mut pair = Pair { mirror: Site::in_subnet(setup, 1)?, is_cut: Arc::default() };
        let (first, second, is_cut) = (source.delays(), pair.mirror.delays(), pair.is_cut.clone());
        sim_env::set_network(move |now, from, to| {
            match [from, to].map(|ip| journal::node_at(ip).map(|node| node.0 as usize >> 4)) {
                [Some(sender), Some(receiver)] if sender != receiver => {
                    (!is_cut[sender].load(Ordering::Relaxed)).then_some(LINK_DELAY)
                }
                [Some(1), _] | [_, Some(1)] => second(now, from, to),
                _ => first(now, from, to),
            }
        });
        pair.open_ports_of(source);
        (0..members).try_for_each(|node| pair.mirror.revive(node))?;
        // It has the source's `--backup-to`, if that has one.
        eventually(|| pair.mirror.admin().run("begin-anew"))?;
        await_replicas(&pair.mirror.admin())?;
        Ok(pair)
    }

    /// The clients keep their ports when they move, and each member of the first cluster has other ones.
    fn open_ports_of(&mut self, source: &Site) {
        for (index, usual) in source.cluster.nodes[..source.setup.members].iter().enumerate() {
            let node = &mut self.mirror.cluster.nodes[index % self.mirror.setup.members];
            for name in source.cluster.port_names().filter(|name| *name != "default") {
                node.flags.push(format!("--listen={name}={}:{}", node.ip, usual.address(name).port()));
            }
        }
    }

    /// Cuts of one or both directions, and resets of the connections.
    fn arm_link(&self, source: &mut Site, within: Duration) {
        for _ in 0..source.rng.between(2, 8) {
            let (is_cut, directions) =
                (self.is_cut.clone(), pick(&mut source.rng, &[&[0][..], &[1], &[0, 1], &[]]));
            let [at, lasts] =
                [within.as_millis() as u64, 4_000].map(|most| millis_between(&mut source.rng, 0, most));
            let others = machines(&self.mirror);
            source.after(at, move |source| {
                journal::record(
                    None,
                    Kind::Net,
                    format!("the link fails for {lasts:?}, from the clusters {directions:?}"),
                );
                for machine in machines(source).into_iter().filter(|_| directions.is_empty()) {
                    others.iter().for_each(|other| sim_env::reset_connections(machine, *other));
                }
                let set = move |to| {
                    directions.iter().for_each(|sender| is_cut[*sender].store(to, Ordering::Relaxed))
                };
                set(true);
                source.after(lasts, move |_| set(false));
            });
        }
    }
}

/// Runs the faults. Afterwards the first cluster is the primary again, and the second is healed.
pub fn run(source: &mut Site, schedule: Schedule) -> anyhow::Result<Pair> {
    let mut pair = Pair::start(source)?;
    let (sides, has_healed) =
        ([Side::of(source, OPERATOR_SUBNET), Side::of(&pair.mirror, 1)], Arc::<AtomicBool>::default());
    let login = if source.setup.has(Feature::Authentication) {
        format!(" --source-user {ROOT}")
    } else {
        String::new()
    };
    let (start, is_over) = (format!("mirror start --from {}{login}", urls(source)), has_healed.clone());
    let mut rng = random::rng(source.setup.seed, Purpose::Operator, [1, 0, 0]);
    let is_copied_first = rng.below(3) > 0;
    if is_copied_first {
        // Otherwise few switchovers would meet faults.
        follow(&sides[1].admin, &start)?;
    }
    let operator = std::thread::spawn(move || {
        if !is_copied_first {
            follow(&sides[1].admin, &start)?;
        }
        switch_until(&sides, &is_over, &mut rng)
    });
    // The operator's changes go to the primary, so those of one schedule are enough.
    let mut without_services = pair.mirror.setup.clone();
    without_services.mix.services.clear();
    let own = schedule::draw(&without_services);
    let end = arm(source, schedule).max(arm(&mut pair.mirror, own));
    pair.arm_link(source, end - sim_env::now());
    while !operator.is_finished() {
        source.step()?;
        pair.mirror.step()?;
        let is_over = !source.has_timers() && !pair.mirror.has_timers() && sim_env::now() >= end;
        if is_over && !has_healed.swap(true, Ordering::Relaxed) {
            source.heal();
            pair.mirror.heal();
            sim_hooks::simulated::rest_buggify();
        }
    }
    let count = operator.join().ok().context("the operator panicked")??;
    journal::note(None, "checked", format!("mirror: {count} switchovers"));
    settle(&mut pair.mirror)?;
    Ok(pair)
}

/// The client URLs of a site's members.
pub fn urls(site: &Site) -> String {
    (0..site.setup.members).map(|node| site.cluster.url("default", node)).collect::<Vec<_>>().join(",")
}

/// Fails if a shard's digest differs from the source's.
pub fn compare(mirror: &Client) -> anyhow::Result<()> {
    let said = eventually(|| match mirror.run("mirror status --compare") {
        Err(error) if format!("{error:#}").contains("differs from its source") => Ok(Err(error)),
        outcome => outcome.map(Ok),
    })??;
    ensure!(said.contains("shards equal"), "no digests were compared: {said}");
    Ok(())
}

/// Repeats `start` until the first copy is complete.
pub fn follow(mirror: &Client, start: &str) -> anyhow::Result<()> {
    eventually(|| mirror.run(start))?;
    await_following(mirror, 0).map(drop)
}

/// Returns the role's generation, which is at least `generation`. A member that is cut off may know only an older one.
fn await_following(mirror: &Client, generation: u64) -> anyhow::Result<u64> {
    eventually(|| {
        sleep(RETRY_DELAY);
        let status = mirror.json("mirror status --json")?;
        ensure!(status["role"] == "mirror" && status["complete_ms"].is_i64(), "it does not follow: {status}");
        generation_of(&status).filter(|found| *found >= generation).context("the role is an old one")
    })
}

fn generation_of(status: &Value) -> Option<u64> {
    status["generation"].as_u64()
}

/// Returns the number of switchovers, which is even.
fn switch_until(sides: &[Side; 2], is_over: &AtomicBool, rng: &mut Rng) -> anyhow::Result<usize> {
    let (mut count, mut generations) = (0, [0; 2]);
    while count == 0 || count % 2 == 1 || !is_over.load(Ordering::Relaxed) {
        let next = (count + 1) % 2;
        let (old, new) = (&sides[count % 2], &sides[next]);
        let following = await_following(&new.admin, generations[next])?;
        sleep(millis_between(rng, 500, 4_000));
        generations[next] = promote(&new.admin, following)?;
        let member = (pick(rng, &old.addresses), old.port).into();
        ensure!(
            net::json(member, "POST /v3/kv/put", &json!({ "key": "Ym90aA==" })).is_err(),
            "both clusters take writes"
        );
        move_clients(&sides[0], old, new);
        count += 1;
    }
    await_following(&sides[1].admin, generations[1])?;
    Ok(count)
}

/// Repeats a switchover that faults make the clusters give up. Returns the new primary's generation.
fn promote(mirror: &Client, following: u64) -> anyhow::Result<u64> {
    let deadline = sim_env::now() + PATIENCE;
    loop {
        let outcome = mirror.json("mirror promote --json");
        let status = outcome
            .as_ref()
            .map_or_else(|_| mirror.json("mirror status --json").unwrap_or_default(), Value::clone);
        match generation_of(&status) {
            Some(generation) if status["role"] == "primary" && generation > following => {
                return Ok(generation);
            }
            _ if sim_env::now() > deadline => bail!("no switchover succeeds: {outcome:?}, {status}"),
            _ => sleep(RETRY_DELAY),
        }
    }
}

/// All at once, since what a client still read from the old primary would be stale.
fn move_clients(first: &Side, old: &Side, new: &Side) {
    journal::record(None, Kind::Net, format!("the clients move to {}", new.machines[0].ip()));
    let clients = processes::controller();
    for (usual, machine) in first.machines.iter().zip(new.machines.iter().cycle()) {
        sim_env::set_alias(clients, usual.ip(), *machine);
    }
    old.machines.iter().for_each(|machine| sim_env::reset_connections(clients, *machine));
}

fn machines(site: &Site) -> Vec<Machine> {
    (0..site.setup.members).map(|node| site.machine(node)).collect()
}

impl Side {
    fn of(site: &Site, subnet: u8) -> Side {
        let (machines, port) = (machines(site), site.cluster.nodes[0].client_port);
        let addresses: Vec<_> =
            (1..).take(machines.len()).map(|host| Ipv4Addr::new(10, 0, subnet, host)).collect();
        addresses
            .iter()
            .zip(&machines)
            .for_each(|(address, machine)| sim_env::set_alias(processes::controller(), *address, *machine));
        let urls: Vec<_> = addresses.iter().map(|address| format!("http://{address}:{port}")).collect();
        Side {
            admin: Client::new(site.cluster.program().to_owned(), urls.join(",")),
            addresses,
            machines,
            port,
        }
    }
}
