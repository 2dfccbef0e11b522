//! A new user's worst day: a cluster with every service is backed up, loses all its disks, and gets everything back. No command has a
//! flag that it does not demand.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};
use cluster::{http, items};
use rustix::process::Signal;
use serde_json::json;

use crate::encryption::front_ends::Written;
use crate::encryption::members::Members;

const NO_KEYS: [&str; 3] = [""; 3];
/// For the saga's step and the subscriber, which both are the member's own port.
const OUTBOUND: &str = "--allow-outbound=127.0.0.1";

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let [file, archive] = ["backup", "archive"].map(|name| scratch.path().join(name).display().to_string());

    let mut members = Members::prepare(althing, 3, true, &[OUTBOUND])?;
    let outcome = come_back(&mut members, &file, &|members| {
        members.ports[0].althing.run(&format!("snapshot save {file}")).map(drop)
    });
    members.cluster.explain(outcome)?;
    println!("`snapshot save FILE` and `snapshot restore FILE` bring back the data of every service");
    drop(members);

    let flags = [OUTBOUND, &format!("--backup-to={archive}"), "--backup-continuous"];
    let mut members = Members::prepare(althing, 3, true, &flags)?;
    let outcome = come_back(&mut members, &archive, &|members| await_archive(members, &archive));
    members.cluster.explain(outcome)?;
    println!("so does `snapshot restore DESTINATION`, into the members that have lost their disks");
    Ok(())
}

fn come_back(
    members: &mut Members,
    source: &str,
    back_up: &dyn Fn(&Members) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    members.start(&NO_KEYS)?;
    let (admin, port) = (members.ports[0].althing.clone(), members.ports[0].http);
    // The archive copies an eventual keyspace only now and then, so that is left to the file.
    let is_archive = members.cluster.nodes[0].flags.iter().any(|flag| flag == "--backup-continuous");
    let mut written = Written::through(&members.ports[0])?;
    if is_archive {
        written.forget("eventual");
    }
    let url = format!("http://127.0.0.1:{port}/version");
    let saga = json!({ "gid": "order-7", "trans_type": "saga", "steps": [{ "action": url, "data": "" }] });
    eventually(|| http::json(members.cluster.nodes[0].address("default"), "POST /api/dtmsvr/submit", &saga))?;
    let records = [
        ("route add shop --host shop.test --service shop".to_owned(), "route list", "shop.test"),
        (format!("subscription add orders mailer {url}"), "subscription list", "mailer"),
        ("tx run --id payment-7 --put paid=yes".to_owned(), "tx show payment-7", "committed"),
        ("keyspace create still-empty".to_owned(), "keyspace list", "still-empty"),
        ("user add ann:hers".to_owned(), "user list", "ann"),
    ];
    records.iter().try_for_each(|(write, ..)| admin.run(write).map(drop))?;
    back_up(members)?;

    members.stop_all(Signal::KILL)?;
    (0..NO_KEYS.len()).try_for_each(|member| fs::remove_dir_all(members.data_dir(member)))?;
    (0..NO_KEYS.len()).try_for_each(|member| members.spawn(member, ""))?;
    // The members need a moment to listen, and to elect a leader.
    eventually(|| admin.run(&format!("snapshot restore {source}")))?;

    written.is_served_by(&members.ports[1])?;
    eventually(|| admin.mentions("saga list --all", "order-7"))?;
    records.iter().try_for_each(|(_, read, expected)| eventually(|| admin.mentions(read, expected)))?;
    let forks = eventually(|| admin.run("fork list"))?;
    ensure!(!forks.contains("drill"), "a cluster in production's place needs a promotion: {forks}");
    Ok(())
}

fn await_archive(members: &Members, archive: &str) -> anyhow::Result<()> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64;
    until("the archive has all writes", || {
        let list = members.ports[0].althing.json(&format!("snapshot list {archive} --json"))?;
        Ok(items(&list["timelines"]).any(|it| it["from_ms"].is_u64() && it["to_ms"].as_u64() > Some(now_ms)))
    })
}
