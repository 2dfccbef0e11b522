//! Scanners and a rolling restart raise no alarm. The faults that resemble them do: a route that was removed, and a crash.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::http;
use cluster::wait::{eventually, eventually_within, until};
use operator::Machines;
use rustix::process::Signal;
use serde_json::{Value, json};
use workloads::net;

use crate::scenario::await_replicas;
use crate::site::Site;

/// Twice as long as a member needs to report requests that keep failing.
const SCAN_SECONDS: usize = 30;
const NO_ROUTE: &str = "no route matches";
/// Twice as long as a member needs to report an absent peer.
const DOWN_FOR: Duration = Duration::from_secs(12);
/// The events of the seed's faults have ended by then, and its changes of leader are forgotten.
const CALM_WITHIN: Duration = Duration::from_secs(120);
const UNPLANNED_CHANGES: &str = "althing_anomaly_leader_changes_total ";

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    scan(site)?;
    let members = site.cluster.running();
    if members.len() >= 3 {
        restart(site, &members)?;
    }
    Ok("scanners and a rolling restart raised no alarm".to_owned())
}

fn scan(site: &Site) -> anyhow::Result<()> {
    let (member, gateway) = (site.cluster.addresses("default")[0], site.cluster.addresses("gateway")[0]);
    let get = |host: &str| {
        anyhow::Ok(http::request(net::connect(gateway)?, "GET /", &format!("Host: {host}\r\n"), "")?.status)
    };
    let doctor_after_visits = |host| {
        for _ in 0..SCAN_SECONDS {
            ensure!(get(host)? == 404, "{host} has a route");
            sleep(Duration::from_secs(1));
        }
        site.admin().output("doctor")
    };
    let route = json!({ "host": "closed.test", "service": "backend" });
    eventually(|| net::json(member, "PUT /althing/v1/routes/closed", &route))?;
    until("the gateway has the route", || Ok(get("closed.test")? == 200))?;
    site.admin().run("route remove closed")?;
    until("the gateway has lost the route", || Ok(get("closed.test")? == 404))?;

    let said = doctor_after_visits("closed.test")?;
    ensure!(said.contains(NO_ROUTE), "doctor does not notice a removed route: {said}");
    let said = doctor_after_visits("unknown.test")?;
    ensure!(!said.contains(NO_ROUTE), "doctor reports a scanner: {said}");
    Ok(())
}

fn restart(site: &mut Site, members: &[usize]) -> anyhow::Result<()> {
    eventually_within(CALM_WITHIN, || {
        sleep(DOWN_FOR);
        ensure!(events(site)?.iter().all(|event| !event["ended_ms"].is_null()), "an anomaly goes on");
        Ok(())
    })?;
    let known = BTreeSet::from_iter(events(site)?.iter().map(|event| event["id"].to_string()));
    let new_events = |site: &Site| {
        let new = events(site)?.into_iter().filter(|event| !known.contains(&event["id"].to_string()));
        anyhow::Ok(Vec::from_iter(new.map(|event| format!("{}: {}", event["cause"], event["summary"]))))
    };
    let conditions_before = conditions(site, members)?;
    for &node in members {
        site.end(node, Signal::TERM)?;
        sleep(DOWN_FOR);
        site.revive(node)?;
        await_replicas(&site.admin())?;
    }
    sleep(DOWN_FOR);
    let raised = new_events(site)?;
    ensure!(raised.is_empty(), "a rolling restart raised {raised:?}");
    let raised = Vec::from_iter(conditions(site, members)?.difference(&conditions_before).cloned());
    ensure!(raised.is_empty(), "a rolling restart left {raised:?}");
    for &node in members {
        let changes = samples(site, node, UNPLANNED_CHANGES)?;
        ensure!(
            changes == [format!("{UNPLANNED_CHANGES}0")],
            "{} counts {changes:?}",
            site.cluster.name(node)
        );
    }

    let victim = *members.last().context("no member")?;
    site.end(victim, Signal::KILL)?;
    sleep(DOWN_FOR);
    site.revive(victim)?;
    await_replicas(&site.admin())?;
    let (raised, name) = (new_events(site)?, site.cluster.name(victim));
    ensure!(
        raised.iter().any(|it| it.contains("member_") && it.contains(name)),
        "a crash of {name} raised {raised:?}"
    );
    Ok(())
}

fn events(site: &Site) -> anyhow::Result<Vec<Value>> {
    let list: Value = serde_json::from_str(&eventually(|| site.admin().run("anomaly list --json"))?)?;
    list["events"].as_array().cloned().context("no list of events")
}

/// Those that `AlthingCondition` would alert on.
fn conditions(site: &Site, members: &[usize]) -> anyhow::Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for &node in members {
        all.extend(
            samples(site, node, "althing_condition{")?.into_iter().filter(|line| line.ends_with(" 1")),
        );
    }
    Ok(all)
}

fn samples(site: &Site, node: usize, prefix: &str) -> anyhow::Result<Vec<String>> {
    let member = site.cluster.addresses("default")[node];
    let page = http::request(net::connect(member)?, "GET /metrics", "", "")?;
    ensure!(page.status == 200, "the metrics of {} answer {}", site.cluster.name(node), page.status);
    Ok(page.body.lines().filter(|line| line.starts_with(prefix)).map(str::to_owned).collect())
}
