//! Logins and rights where group 0 has no quorum, and TLS on the client, Redis and peer ports.

use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{Cluster, free_ports};
use serde_json::Value;
use tls::testing::{Authority, Wish};

use super::deployment::{CART, Deployment};
use crate::redis::programs;

/// The commands that add the users, and turn authentication on.
fn users() -> [String; 8] {
    [
        "user add root:secret".to_owned(),
        "user grant-role root root".to_owned(),
        "user add app:password".to_owned(),
        "role add app".to_owned(),
        format!("role grant-permission app readwrite app: --prefix --keyspace {CART}"),
        format!("role grant-permission app write inbox: --prefix --keyspace {CART}"),
        "user grant-role app app".to_owned(),
        "auth enable".to_owned(),
    ]
}

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    without_quorum(althing)?;
    over_tls(althing)
}

fn without_quorum(althing: &Althing) -> anyhow::Result<()> {
    let mut deployment = Deployment::start(althing, 3, &["--bcrypt-cost=4".to_owned()])?;
    deployment.create(CART, "--read-quorum 1 --write-quorum 1")?;
    users().iter().try_for_each(|line| deployment.cluster.althing(0).run(line).map(drop))?;
    check_rights(&deployment, "together")?;

    deployment.cluster.kill(&[1, 2])?;
    deployment.wait_for_side(CART, &[0])?;
    check_rights(&deployment, "alone")?;

    deployment.cluster.kill(&[0])?;
    deployment.cluster.spawn(0)?;
    // The very first answer must already know that authentication is on.
    eventually(|| deployment.cluster.redis(CART, 0))?.expect("get app:alone", "NOAUTH")?;
    check_rights(&deployment, "restarted")?;
    println!("eventual: a member without a quorum checks logins and rights, also after kill -9");
    Ok(())
}

fn check_rights(deployment: &Deployment, stage: &str) -> anyhow::Result<()> {
    let app = format!("--user app:password --keyspace {CART}");
    deployment
        .cluster
        .althing(0)
        .is_refused(&format!("get --keyspace {CART} app:{stage}"), "authentication is on")?;
    deployment
        .cluster
        .althing(0)
        .is_refused(&format!("get --user {stage}:wrong --keyspace {CART} app:1"), "wrong user name")?;
    deployment.cluster.althing(0).is_refused(&format!("put {app} other value"), "permission")?;
    deployment.cluster.althing(0).prints(&format!("put {app} app:{stage} value"), "ok")?;
    deployment.cluster.althing(0).prints(&format!("get {app} --prefix --count-only app:{stage}"), "1")?;
    let written: Value = serde_json::from_str(
        &deployment.cluster.althing(0).run(&format!("put {app} --json inbox:1 {stage}"))?,
    )?;
    ensure!(written["entry"].is_null(), "a user who may only write was shown {written}");
    deployment.cluster.althing(0).prints(&format!("get {app} --prefix --count-only inbox"), "0")?;

    let mut redis = deployment.cluster.redis(CART, 0)?;
    redis.expect(&format!("get app:{stage}"), "NOAUTH")?;
    redis.expect("auth app password", "OK")?;
    redis.expect(&format!("get app:{stage}"), "value")?;
    let listed = redis.call("keys *")? + &redis.call("scan 0")?;
    ensure!(listed.contains("app:") && !listed.contains("inbox"), "a user was shown {listed}");
    ["get other", "incr inbox:2"].iter().try_for_each(|line| redis.expect(line, "NOPERM"))
}

fn over_tls(althing: &Althing) -> anyhow::Result<()> {
    let (authority, free) = (Arc::new(Authority::new()), free_ports(3)?);
    let port = free[2].0;
    let flags = ["--client-cert-auth".to_owned(), "--peer-client-cert-auth".to_owned()];
    let mut cluster =
        Cluster::plan_at(althing, &free[..2])?.with_flags(&flags).secured(Some(authority.clone()));
    cluster.nodes[0].flags = vec![format!("--listen={CART}=tls://127.0.0.1:{port}")];
    let cluster = cluster.started()?;
    let [root, app] =
        ["root", "app"].map(|name| tools::etcdctl_certificates(&authority.options(name, Wish::default())));
    let althing_as_root = |line: &str| {
        let mut command = Command::new(&althing.binary);
        tools::run(
            command.envs(root.clone()).args(["--endpoints", &cluster.endpoints()]).args(line.split(' ')),
        )
    };
    althing_as_root(&format!("keyspace create {CART} --model eventual --write-quorum 2"))?;
    users().iter().try_for_each(|line| althing_as_root(line).map(drop))?;

    let [(_, ca), (_, cert), (_, key)] = &app;
    let expect = |line: &str, expected: &str| {
        let mut command = Command::new(programs::tool("redis-cli")?);
        command.args([
            "-h",
            "127.0.0.1",
            "-p",
            &port.to_string(),
            "--tls",
            "--cacert",
            ca,
            "--cert",
            cert,
            "--key",
            key,
        ]);
        let reply = tools::run(command.args(line.split(' ')))?;
        reply.starts_with(expected).then_some(()).with_context(|| format!("`{line}` answered {reply:?}"))
    };
    eventually(|| expect("set app:1 mine", "OK"))?;
    expect("acl whoami", "app")?;
    expect("get other", "NOPERM")?;
    ensure!(
        althing_as_root(&format!("get --keyspace {CART} app:1"))? == "mine\n",
        "the value differs over HTTPS"
    );
    println!(
        "eventual: redis-cli writes over TLS as the user of its certificate, to replicas that talk over TLS"
    );
    Ok(())
}
