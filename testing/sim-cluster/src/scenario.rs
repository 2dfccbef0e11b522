//! One run, from the first start to the last check.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Client;
use cluster::wait::{PATIENCE, eventually};
use event_schema::Kind;
use operator::{Machines, doctor};
use rustix::process::Signal;
use sim_kernel::schedule::Schedule;
use types::Time;
use workloads::applications::incidents::{self, Incident};
use workloads::ladder::Ladder;
use workloads::mild::refusals;
use workloads::services::{await_progress, start_bulk_deletes, start_probes};
use workloads::{Running, digests, net};

use crate::attrition::FOR_GOOD;
use crate::child::Failure;
use crate::mix::Feature;
use crate::processes::{self, Launcher};
use crate::schedule::ROUND;
use crate::services::CLIENT_TLS;
use crate::setup::{KEY_FILE, Setup};
use crate::site::Site;
use crate::{
    actions, archive, attrition, bucket, client_tls, damage, disks, faults, first_start, forks, initial_root,
    journal, lasting, mild, mirror, narrow, upgrade,
};

/// A member is cut off after 3 s and stalled after 5 s, and then needs a few rounds of checks to act.
const DETECTION_LIMIT: Duration = Duration::from_secs(9);
/// Besides its schedule, a run takes no longer than this.
const LENGTH_MAX: Duration = Duration::from_secs(900);
/// Buggify points can depose every leader within a second. They stop if the set-up takes this long, since its steps have time limits.
/// They also stop if the faults take this much longer than their schedule: a mirror's first copy begins again with each new leader.
const BUGGIFIED_DELAY_MAX: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);
const KEY: &str = "c2ltdWxhdGVkLWNsdXN0ZXItZGF0YS1rZXktMDAwMDE=";
pub const ROOT: &str = "root:simulated";

/// Runs in the simulation's controller, and returns at the first failure of any thread, or when faults have run for `stop_after`.
pub fn run(setup: Setup, schedule: Schedule, stop_after: Option<Duration>) -> Result<(), Failure> {
    cluster::simulated::install(&Launcher);
    let faults_began = &*Box::leak(Box::new(OnceLock::<Duration>::new()));
    let has_stopped =
        || faults_began.get().zip(stop_after).is_some_and(|(began, limit)| sim_env::now() - *began >= limit);
    let scheduled = schedule.end().since(Time(0));
    let limit = scheduled + LENGTH_MAX;
    let scenario = std::thread::spawn(move || match Site::new(setup) {
        Ok(mut site) => {
            let outcome = phases(&mut site, schedule, faults_began);
            // An exit comes first: it explains what failed after it.
            check("harness", site.check_exits()).and(outcome).unwrap_or_else(journal::fail);
            // The members' ends do not belong in the trace.
            std::mem::forget(site);
        }
        Err(error) => journal::fail(Failure::new("harness", error)),
    });
    while !scenario.is_finished() && journal::failure().is_none() && !has_stopped() {
        std::thread::sleep(POLL);
        let due = faults_began.get().map_or(Duration::ZERO, |began| *began + scheduled);
        if sim_env::now() > due + BUGGIFIED_DELAY_MAX {
            sim_hooks::simulated::rest_buggify();
        }
        if sim_env::now() > limit {
            journal::fail(Failure::new("liveness", "a client or a command never returns"));
        }
    }
    journal::failure().map_or(Ok(()), Err)
}

fn phases(site: &mut Site, schedule: Schedule, faults_began: &OnceLock<Duration>) -> Result<(), Failure> {
    let setup = site.setup.clone();
    let store = check("bucket", setup.has(Feature::Bucket).then(|| bucket::Store::start(site)).transpose())?;
    let mut loads = check("start", start(site))?;
    let ladder =
        check("archive", setup.has(Feature::Archive).then(|| archive::start(site, &schedule)).transpose())?;

    faults_began.get_or_init(sim_env::now);
    let is_mild = setup.has(Feature::Mild);
    if is_mild {
        refusals::watch();
    }
    if setup.has(Feature::Upgrade) {
        upgrade::arm(site);
    }
    let mut pair = None;
    match setup.has(Feature::Mirror) {
        true => pair = Some(check("switchover", mirror::run(site, schedule))?),
        false => check("harness", inject(site, schedule))?,
    }
    heal(site)?;
    if setup.has(Feature::Upgrade) {
        check("the upgrade is finalized", upgrade::finish(&site.admin()))?;
    }
    if is_mild {
        check("a refusal has a cause", refusals::check())?;
        check("nothing is declared a copy", mild::check_nothing_is_declared(site))?;
    }
    if setup.has(Feature::Attrition) || setup.has(Feature::Lasting) {
        incidents::note(Incident::Disturbance("a fault that does not end"), FOR_GOOD);
        match setup.lasting() {
            Some(fault) => check("lasting fault", lasting::run(site, &mut loads, fault))?,
            None => check("healing", attrition::run(site, &mut loads))?,
        }
        heal(site)?;
    }

    check("liveness", await_progress(&mut loads, &site.cluster.running(), 1))?;
    loads.iter().for_each(Running::stop);
    ladder.iter().for_each(Ladder::stop);
    for load in loads {
        let name = load.name();
        journal::note(None, "checked", format!("{name}: {}", check(name, load.finish())?));
    }
    if setup.has(Feature::Authentication) {
        check("liveness", disable_authentication(site, pair.as_mut().map(|pair| &mut pair.mirror)))?;
    }
    check_healthy_cluster(site)?;
    check("no disk is old", disks::check_none_was_old(site))?;
    if let Some(ladder) = ladder {
        check("archive", archive::check(site, ladder))?;
    }
    if let Some(store) = store {
        check("bucket", store.check(site))?;
    }

    if let Some(pair) = &pair {
        check("the mirror is equal", mirror::compare(&pair.mirror.admin()))?;
    }
    if setup.has(Feature::Disks) {
        return check("a member is its disk", disks::run(site));
    }
    forks::run(site, pair.map(|pair| pair.mirror))
}

/// Time limits apply from here on.
fn heal(site: &mut Site) -> Result<(), Failure> {
    journal::record(None, Kind::Net, "heal");
    site.heal();
    sim_hooks::simulated::rest_buggify();
    check("the operator finishes", settle(site))?;
    if check("harness", actions::end_refused_original(site))? {
        check("the operator finishes", settle(site))?;
    }
    Ok(())
}

/// All workloads must have ended.
fn check_healthy_cluster(site: &mut Site) -> Result<(), Failure> {
    for service in site.setup.mix.services.clone() {
        if let Some(afterwards) = service.afterwards {
            journal::note(
                None,
                "checked",
                format!("{}: {}", service.name, check(service.name, afterwards(site))?),
            );
        }
    }
    check("doctor", doctor::finds_at_most(site, &damage::findings(site)))?;
    check("replicas are equal", digests::compare(&site.cluster))?;
    if site.setup.has(Feature::Narrow) {
        check("narrow links", narrow::check(site))?;
    }
    Ok(())
}

pub fn check<T>(name: &str, outcome: anyhow::Result<T>) -> Result<T, Failure> {
    outcome.map_err(|error| Failure::new(name, error))
}

fn start(site: &mut Site) -> anyhow::Result<Vec<Running>> {
    std::fs::write(KEY_FILE, KEY)?;
    if site.setup.has(Feature::LinkRates) {
        narrow::limit_links(site);
    }
    if site.setup.has_service(CLIENT_TLS) {
        client_tls::install(site)?;
    }
    let anonymous_clients = site.setup.has_initial_root.then(|| initial_root::start(site)).transpose()?;
    (0..site.setup.members).try_for_each(|node| site.revive(node))?;
    let (admin, setup) = (site.admin(), site.setup.clone());
    let creating = std::thread::spawn(move || create_keyspaces(&admin, &setup));
    if site.setup.has(Feature::InterruptedStart) {
        first_start::interrupt_until(site, || creating.is_finished())?;
    }
    creating.join().ok().context("the operator panicked")??;
    (0..site.setup.members).try_for_each(|node| site.cluster.wait_until_serving(node))?;
    await_replicas(&site.admin())?;
    drop(anonymous_clients);
    if site.setup.has(Feature::Authentication) {
        enable_authentication(site)?;
    }
    let loads = site.setup.mix.services.iter().map(|service| (service.start)(service.name, &site.cluster));
    let mut loads = loads.collect::<anyhow::Result<Vec<_>>>()?;
    // Probes stay with one member, and judge it by its own cluster's faults. Some provoke refusals.
    if !site.setup.has(Feature::Mirror) && !site.setup.has(Feature::Mild) {
        loads.extend(start_probes(&site.cluster, DETECTION_LIMIT));
    }
    if site.setup.has_service("etcd") {
        loads.push(start_bulk_deletes(&site.cluster));
    }
    // Workloads that begin by reading or writing an initial state do so without faults.
    std::thread::sleep(Duration::from_secs(1));
    loads.iter().try_for_each(Running::await_start)?;
    Ok(loads)
}

fn create_keyspaces(admin: &Client, setup: &Setup) -> anyhow::Result<()> {
    await_replicas(admin)?;
    upgrade::check_birth(admin, setup)?;
    if setup.mix.services.iter().any(|service| service.uses_system) {
        admin.insist("keyspace create system", "already exists")?;
    }
    let mut created: BTreeMap<_, _> =
        setup.mix.services.iter().filter_map(|it| Some((it.port, it.create?))).collect();
    created.extend(setup.has(Feature::Narrow).then_some((narrow::KEYSPACE, "--model redis")));
    for (name, options) in created {
        admin.insist(format!("keyspace create {name} {options}").trim_end(), "already exists")?;
    }
    await_replicas(admin)
}

/// `can-stop` agrees once the replicas of every keyspace are in sync.
pub fn await_replicas(admin: &Client) -> anyhow::Result<()> {
    eventually(|| {
        std::thread::sleep(Duration::from_millis(500));
        admin.run("members can-stop n1").map(drop)
    })
}

fn enable_authentication(site: &Site) -> anyhow::Result<()> {
    let admin = site.admin();
    if !site.setup.has_initial_root {
        // Buggify points already fire, and can depose the leader in the middle of a step.
        // While a Redis port is in protected mode, only a member's own machine may add users.
        processes::on_machine(site.cluster.nodes[0].ip, || {
            let local = site.cluster.althing(0);
            local.insist(&format!("user add {ROOT}"), "already exists")?;
            local.insist("auth enable", "user name is empty")
        })?;
        processes::set_login(Some(ROOT));
    }
    for name in site.cluster.port_names().filter(|name| ["default", "placed"].contains(name)) {
        // For the clients of gRPC. The two spaces enclose the empty prefix.
        let grant = format!("role grant-permission althing:anonymous readwrite  --prefix --keyspace {name}");
        eventually(|| admin.run(&grant))?;
    }
    net::set_token(Some(admin.create_token("root", "operator")?));
    Ok(())
}

/// The Redis ports are then in protected mode. That is checked, and the operator opens them with a rolling restart.
fn disable_authentication(site: &mut Site, mirror: Option<&mut Site>) -> anyhow::Result<()> {
    eventually(|| site.admin().run("auth disable"))?;
    processes::set_login(None);
    net::set_token(None);
    let ports = site.setup.redis_ports();
    // With client TLS, the workloads' connections carry a certificate.
    if let Some(port) = ports.first().filter(|_| !site.setup.has_service(CLIENT_TLS)) {
        let address = site.cluster.addresses(port)[site.cluster.running()[0]];
        eventually(|| net::redis(address)?.expect("ping", "DENIED"))?;
    }
    for site in std::iter::once(site).chain(mirror) {
        // Clusters that are restored from this one get its setup.
        site.setup.mix.features.retain(|feature| *feature != Feature::Authentication);
        site.cluster.open_ports(&ports);
        for node in site.cluster.running().into_iter().filter(|_| !ports.is_empty()) {
            site.end(node, Signal::TERM)?;
            site.revive(node)?;
            site.cluster.wait_until_serving(node)?;
            await_replicas(&site.admin())?;
        }
    }
    Ok(())
}

fn inject(site: &mut Site, schedule: Schedule) -> anyhow::Result<()> {
    let end = arm(site, schedule);
    while site.has_timers() || sim_env::now() < end {
        site.step()?;
    }
    Ok(())
}

/// Sets the timers of the faults, and returns the earliest end of the fault phase.
pub fn arm(site: &mut Site, schedule: Schedule) -> Duration {
    site.set_network(schedule.net);
    let end = sim_env::now() + schedule.end().since(Time(0)).max(ROUND);
    faults::arm(site, schedule.faults);
    end
}

/// Waits for the operator's work, and for members that a last disk fault is still ending.
pub fn settle(site: &mut Site) -> anyhow::Result<()> {
    let healed = sim_env::now();
    while !site.unfinished().is_empty() || sim_env::now() < healed + Duration::from_secs(1) {
        ensure!(
            sim_env::now() < healed + PATIENCE,
            "not done after {PATIENCE:?}: {}",
            site.unfinished().join("; ")
        );
        site.step()?;
    }
    Ok(())
}
