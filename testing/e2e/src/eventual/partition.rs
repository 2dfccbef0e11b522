//! Both sides of a partition take writes, and converge by anti-entropy alone. Then all members are killed.

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use serde_json::{Value, json};

use super::deployment::{CART, Deployment};

const MINORITY: usize = 0;
const MAJORITY: usize = 1;

/// Keys that only one side writes, on each side.
const COLD_KEYS: usize = 20;

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut deployment = Deployment::start(althing, 3, &[])?;
    deployment.create(CART, "--read-quorum 1 --write-quorum 1 --no-hints --no-read-repair")?;
    write_before(&deployment)?;

    deployment.split(CART, &[MINORITY])?;
    write_on_both_sides(&deployment)?;
    let sides = [deployment.replica(MINORITY, CART)?, deployment.replica(MAJORITY, CART)?];
    ensure!(sides[0] != sides[1], "the partition let writes through");
    let (status, _) = deployment.http(MINORITY, "PUT /althing/v1/eventual/cart/keys/refused?w=2", "")?;
    ensure!(status == 503, "a lone member answered {status} to a write that needs two");

    deployment.heal();
    let merged = eventually(|| converged(&deployment))?;
    check_merged(&merged)?;
    let all = deployment.cluster.all();
    for name in ["hints", "hints_delivered_total", "read_repairs_total"] {
        ensure!(deployment.metric(&all, CART, name)? == 0, "althing_eventual_{name} is not 0");
    }
    let repaired = deployment.metric(&all, CART, "rows_repaired_total")?;
    println!(
        "eventual: both sides took writes; anti-entropy alone repaired {repaired} rows, and all replicas are equal"
    );

    resolve_siblings(&deployment)?;
    kill_all(&mut deployment)
}

fn write_before(deployment: &Deployment) -> anyhow::Result<()> {
    let mut redis = eventually(|| {
        deployment
            .cluster
            .redis(CART, MAJORITY)?
            .call("ping")
            .and_then(|_| deployment.cluster.redis(CART, MAJORITY))
    })?;
    for line in ["set doomed old", "incrby stock 100", "sadd tags kept removed", "hset user name ada"] {
        redis.call(line)?;
    }
    eventually(|| {
        ensure!(converged(deployment)?.len() == 4, "a key is missing");
        Ok(())
    })
}

fn write_on_both_sides(deployment: &Deployment) -> anyhow::Result<()> {
    let minority =
        ["set colour red", "decrby stock 3", "sadd tags kept left", "hset user city oslo", "del doomed"];
    let majority = ["set colour blue", "decrby stock 4", "srem tags kept removed", "hincrby user visits 2"];
    for (member, side, lines) in [(MINORITY, "minority", &minority[..]), (MAJORITY, "majority", &majority)] {
        let mut redis = deployment.cluster.redis(CART, member)?;
        lines.iter().try_for_each(|line| redis.call(line).map(drop))?;
        (0..COLD_KEYS)
            .try_for_each(|number| redis.call(&format!("set {side}{number} {number}")).map(drop))?;
        redis.expect(
            "setnx lock mine",
            "ERR 'setnx' depends on the key's latest value, and so needs consensus",
        )?;
        deployment.cluster.althing(member).prints(&format!("put --keyspace {CART} basket {side}"), "ok")?;
    }
    Ok(())
}

/// What every replica holds, if they all hold the same.
fn converged(deployment: &Deployment) -> anyhow::Result<Vec<Value>> {
    let first = deployment.replica(0, CART)?;
    for member in 1..3 {
        ensure!(deployment.replica(member, CART)? == first, "{} differs", deployment.cluster.name(member));
    }
    Ok(first)
}

fn check_merged(merged: &[Value]) -> anyhow::Result<()> {
    for (key, field, expected) in [
        ("basket", "values", json!(["minority", "majority"])),
        ("colour", "values", json!(["red", "blue"])),
        ("stock", "values", json!(["93"])),
        ("tags", "members", json!(["kept", "left"])),
        ("user", "fields", json!([["city", "oslo"], ["name", "ada"], ["visits", "2"]])),
    ] {
        let entry =
            merged.iter().find(|entry| entry["key"] == key).with_context(|| format!("{key} is missing"))?;
        ensure!(entry[field] == expected, "{key} merged to {entry}, not to {expected}");
    }
    ensure!(merged.len() == 5 + 2 * COLD_KEYS, "a key is missing, or a deleted one is back: {merged:?}");
    Ok(())
}

fn resolve_siblings(deployment: &Deployment) -> anyhow::Result<()> {
    deployment.wait_for_side(CART, &deployment.cluster.all())?;
    deployment.cluster.redis(CART, MINORITY)?.expect("get colour", "blue")?;
    let read: Value = serde_json::from_str(
        &deployment.cluster.althing(2).run(&format!("get --keyspace {CART} --json basket"))?,
    )?;
    ensure!(read["values"] == json!(["minority", "majority"]), "a reader got {read}");
    let context = read["context"].as_str().context("a reader got no context")?;
    deployment
        .cluster
        .althing(2)
        .is_refused(&format!("put --keyspace {CART} --context={context} colour green"), "another key")?;
    deployment
        .cluster
        .althing(2)
        .prints(&format!("put --keyspace {CART} --context={context} basket both"), "ok")?;
    eventually(|| {
        deployment.cluster.althing(MINORITY).prints(&format!("get --keyspace {CART} basket"), "both")
    })
}

/// With W = 3 every replica has synced a write when it is acknowledged, so each must have it without any repair.
fn kill_all(deployment: &mut Deployment) -> anyhow::Result<()> {
    eventually(|| converged(deployment))?;
    eventually(|| deployment.api(MAJORITY, "PUT", "cart/keys/last?w=3", "acknowledged"))?;
    let before = deployment.replica(MAJORITY, CART)?;
    deployment.cluster.kill(&deployment.cluster.all())?;

    deployment.cluster.spawn(MINORITY)?;
    let alone = eventually(|| deployment.replica(MINORITY, CART))?;
    let keys = |entries: &[Value]| entries.iter().map(|entry| entry["key"].clone()).collect::<Vec<_>>();
    ensure!(keys(&alone) == keys(&before), "after kill -9 a member has {alone:?}, not {before:?}");
    let mut redis = deployment.cluster.redis(CART, MINORITY)?;
    redis.expect("get last", "acknowledged")?;
    redis.expect("incr stock", "94")?;
    println!(
        "eventual: after kill -9 of all members, one that restarts alone has every write and takes more"
    );
    Ok(())
}
