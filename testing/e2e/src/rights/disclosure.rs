//! What the doctor and the audit log show, and to whom.

use std::process::Command;

use anyhow::ensure;
use base64::prelude::*;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::{eventually, until};

use super::teams::{Teams, basic, call};

pub(super) fn conditions(Teams { cluster, .. }: &Teams) -> anyhow::Result<()> {
    let route = r#"PUT /althing/v1/routes/a-unserved {"host":"unserved.ann.test","service":"absent"}"#;
    ensure!(call(cluster, &basic("ann"), route)?.0 == 200);
    for path in ["doctor", "status", "dashboard/cluster"] {
        let shown_to = |user| anyhow::Ok(call(cluster, &basic(user), &format!("GET /althing/v1/{path}"))?.1);
        until("its owner sees the route", || Ok(shown_to("ann")?.contains("the route a-unserved")))?;
        ensure!(shown_to("root")?.contains("a-unserved"));
        let other = shown_to("bob")?;
        ensure!(other.contains("a route has no healthy") && !other.contains("a-unserved"), "{path}: {other}");
    }
    ensure!(call(cluster, &basic("ann"), "DELETE /althing/v1/routes/a-unserved")?.0 == 200);
    println!("rights: a condition names a route only to those who may read it");
    Ok(())
}

pub(super) fn failed_logins(Teams { cluster, root }: &Teams) -> anyhow::Result<()> {
    let token = root.run("token create ann misplaced")?.trim().to_owned();
    let login = |text: String| format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(text));
    ensure!(call(cluster, &login(format!("{token}:")), "GET /althing/v1/status")?.0 == 401);
    cluster.redis("redis", 0)?.expect(&format!("auth {token} x"), "WRONGPASS")?;
    ensure!(call(cluster, &login("monitoring:wrong".to_owned()), "GET /althing/v1/status")?.0 == 401);
    let is_recorded = |line: &str| line.contains("login failed") && line.contains("monitoring");
    until("the failed login is logged", || Ok(cluster.nodes[0].log_since_start().lines().any(is_recorded)))?;
    ensure!(!cluster.nodes[0].log_since_start().contains(&token), "the log has the token");
    root.run("token revoke ann misplaced")?;
    println!("rights: a failed login names its user only if that user exists");
    Ok(())
}

pub(super) fn blocked_audit_log(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 1)?.with_ports(&["redis"])?;
    // Nobody reads it, so it does not even open.
    let log = cluster.dir().join("unread.log");
    tools::run(Command::new("mkfifo").arg(&log))?;
    let cluster = cluster.with_flags(&[format!("--log-outputs={}", log.display())]).started()?;
    let admin = cluster.admin();
    eventually(|| cluster.redis("redis", 0)?.expect("set kept 1", "OK"))?;
    eventually(|| {
        cluster.redis("redis", 0)?.expect("slowlog reset", "ERR this member refuses administration")
    })?;
    admin.is_refused("user add eve:pw", "audit log is blocked")?;
    admin.is_refused("keyspace create more", "audit log is blocked")?;
    cluster.redis("redis", 0)?.expect("flushall", "ERR this member refuses administration")?;
    cluster.redis("redis", 0)?.expect("get kept", "1")?;
    admin.run("put a 1")?;
    admin.run("compact 1")?;

    let _reader = std::fs::File::open(&log)?;
    eventually(|| admin.run("user add eve:pw"))?;
    println!("rights: administration waits for a blocked audit log, and data is served meanwhile");
    Ok(())
}
