//! A replica that has lost its files, and one that is given an old copy of them.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;

use super::deployment::{CART, Deployment};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut deployment = Deployment::start(althing, 3, &[])?;
    deployment.create(CART, "--quorum strict")?;
    let files = deployment.cluster.nodes[0].data_dir.join("eventual");
    let copy = deployment.cluster.dir().join("copy");
    for key in ["kept", "deleted"] {
        eventually(|| deployment.api(0, "PUT", &format!("{CART}/keys/{key}?w=3"), "value"))?;
    }
    deployment.cluster.kill(&[0])?;
    tools::run(Command::new("cp").arg("-a").args([&files, &copy]))?;
    deployment.cluster.restart(&[0])?;
    eventually(|| deployment.api(0, "DELETE", &format!("{CART}/keys/deleted?r=3&w=3"), ""))?;
    // A member sends its heartbeat before it begins a round of repair.
    let rounds = deployment.metric(&[0], CART, "repair_rounds_total")?;
    eventually(|| {
        ensure!(deployment.metric(&[0], CART, "repair_rounds_total")? > rounds + 2, "repair stands still");
        ensure!(deployment.metric(&[0, 1, 2], CART, "tombstones")? == 0, "the tombstone is left");
        Ok(())
    })?;

    deployment.cluster.kill(&[0])?;
    fs::remove_dir_all(&files)?;
    fs::rename(&copy, &files)?;
    deployment.cluster.restart(&[0])?;
    doctor_says(&deployment, "is an old copy")?;
    deployment.cluster.althing(0).is_refused(&format!("get --keyspace {CART} deleted"), "old copy")?;

    let mut redis = deployment.cluster.redis(CART, 2)?;
    eventually(|| redis.expect("dbsize", "1"))?;
    deployment.cluster.kill(&[0, 1])?;
    for listing in ["dbsize", "keys *", "scan 0"] {
        redis.send_lines(&[listing])?;
        let reply = redis.read()?.flat();
        ensure!(reply.contains("NOREPLICAS"), "{listing} is answered without a read quorum: {reply}");
    }
    fs::remove_dir_all(&files)?;
    deployment.cluster.restart(&[0])?;
    doctor_says(&deployment, "has yet to copy the keys of n2")?;
    let (status, body) = deployment.http(2, &format!("GET /althing/v1/eventual/{CART}/keys/kept"), "")?;
    ensure!(status == 503, "a joining replica made a quorum: {status} {body}");

    deployment.cluster.restart(&[1])?;
    eventually(|| deployment.api(0, "GET", &format!("{CART}/keys/kept?r=3"), ""))?;
    for member in deployment.cluster.all() {
        let keys = deployment.replica(member, CART)?;
        ensure!(keys.len() == 1 && keys[0]["key"] == "kept", "a replica holds {keys:?}");
    }
    println!("eventual: an old copy is detected, and an emptied replica makes no quorum until it is filled");
    Ok(())
}

fn doctor_says(deployment: &Deployment, expected: &str) -> anyhow::Result<()> {
    eventually(|| {
        let said = deployment.cluster.althing(2).output("doctor")?;
        ensure!(said.contains(expected), "doctor does not say {expected:?}: {said}");
        Ok(())
    })
}
