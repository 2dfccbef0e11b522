//! A restore does not bring back what has ended: released locks, and the keys of a memory-only keyspace.

use anyhow::{Context, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};
use cluster::{Cluster, http};
use serde_json::{Value, json};

use super::listed;

const CACHE: &str = "cache";

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let location = scratch.path().join("backups").display().to_string();
    let flags = ["--backup-to", &location, "--backup-interval", "2s"];
    let mut cluster = Cluster::plan(althing, 1)?.with_flags(&flags).with_ports(&[CACHE])?.started()?;
    let admin = cluster.althing(0);
    eventually(|| admin.run("upgrade finalize"))?;
    admin.insist("keyspace create system", "exists")?;
    admin.insist(&format!("keyspace create {CACHE} --model redis --durability none"), "exists")?;
    eventually(|| cluster.redis(CACHE, 0)?.expect("SET page cached", "OK"))?;
    replace_keyspaces(&cluster)?;

    let earlier = listed(&admin, &location, &["complete"])?.pop();
    until("a backup is taken", || Ok(listed(&admin, &location, &["complete"])?.pop() > earlier))?;
    cluster.kill(&[0])?;
    let cluster = Cluster::plan(althing, 1)?
        .with_flags(&["--restore-from", &location])
        .with_ports(&[CACHE])?
        .started()?;
    let log = cluster.nodes[0].log_since_start();
    let warning =
        log.lines().find(|line| line.contains("keyspace cache has no files")).context("no warning")?;
    let (_, advice) = warning.split_once("run: althing ").context("no advice")?;
    eventually(|| cluster.althing(0).run(advice))?;
    cluster.redis(CACHE, 0)?.expect("GET page", "cached")?;
    println!(
        "--restore-from names the memory-only keyspace that starts empty, and the command that fills it"
    );
    Ok(())
}

fn replace_keyspaces(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.althing(0);
    let call = |target: &str, body: Value| http::json(cluster.nodes[0].address("default"), target, &body);
    let lease = call("POST /v3/lease/grant", json!({ "TTL": 600 }))?["ID"].take();
    let lock = |name: &str| {
        call("POST /v3/lock/lock", json!({ "name": BASE64_STANDARD.encode(name), "lease": lease }))
    };
    let session = eventually(|| call("PUT /v1/session/create", json!({ "LockDelay": "1ms" })))?["ID"].take();
    let consul = |verb: &str, key: &str, value: u32| {
        let session = session.as_str().context("no session")?;
        ensure!(
            call(&format!("PUT /v1/kv/{key}?{verb}={session}"), value.into())? == true,
            "cannot {verb} {key}"
        );
        Ok(())
    };
    let released = lock("released")?["key"].take();
    consul("acquire", "released", 1)?;
    admin.run("put setting good")?;
    let backup = cluster.dir().join("backup").display().to_string();
    admin.run(&format!("snapshot save --all {backup}"))?;

    call("POST /v3/lock/unlock", json!({ "key": released }))?;
    lock("taken")?;
    consul("release", "released", 2)?;
    consul("acquire", "taken", 3)?;
    admin.run("put setting bad")?;
    admin.run("put added later")?;
    let replace = |rest: &str| {
        let mut command = admin.command(&format!("snapshot restore {backup} --replace --keyspace {rest}"));
        let output = command.current_dir(cluster.dir()).output()?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "{said}");
        Ok(said)
    };
    let said = replace("default")?;
    ensure!(
        said.contains("1 keys belonged to a lease") && said.contains("1 keys belong to a lease"),
        "{said}"
    );
    admin.prints("get setting", "good")?;
    for (prefix, count) in [("added", "0"), ("released/", "0"), ("taken/", "1")] {
        admin.prints(&format!("get --prefix {prefix} --count-only"), count)?;
    }
    replace("system")?;
    let entry = |key: &str| eventually(|| Ok(call(&format!("GET /v1/kv/{key}"), Value::Null)?[0].take()));
    let freed = entry("released")?;
    ensure!(freed["Value"] == BASE64_STANDARD.encode("1") && freed["Session"].is_null(), "{freed}");
    ensure!(entry("taken")?["Session"] == session, "a lock that is held was taken away");

    replace("default --recreate-leased-keys")?;
    admin.prints("get --prefix released/ --count-only", "1")?;
    println!("--replace revives no lock of etcd or Consul unless it is asked to, and takes none away");
    Ok(())
}
