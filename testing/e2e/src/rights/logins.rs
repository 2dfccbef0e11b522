//! A login ends when its user logs out, and at a member that has been cut off for too long.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;

use super::teams::{add_user, answer, basic, client, redis_as, run_all, send, start};

/// As the manual states it.
const CUT_OFF_MAX: Duration = Duration::from_secs(30);
/// For the member to notice that its leader is gone.
const NOTICED_WITHIN: Duration = Duration::from_secs(20);

const SESSION: &str = "/althing/v1/dashboard/session";
const CART: &str = "/althing/v1/eventual/carts/keys/a";

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = start(althing, 3, &["redis"])?;
    let admin = cluster.admin();
    eventually(|| admin.run("upgrade finalize"))?;
    admin.run("keyspace create carts --model eventual --read-quorum 1 --write-quorum 1")?;
    add_user(&admin, "ann", "ann")?;
    add_user(&admin, "backup", "althing:backup")?;
    for keyspace in ["default", "redis", "carts"] {
        admin.run(&format!("role grant-permission ann readwrite a --keyspace {keyspace}"))?;
    }
    run_all(&admin, "put a 1; auth enable")?;
    let outcome = log_out(&mut cluster).and_then(|()| cut_off(&mut cluster));
    cluster.explain(outcome)
}

fn log_out(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (ended, kept) = (log_in(cluster)?, log_in(cluster)?);
    let statuses = |cluster: &Cluster, login: &str| -> anyhow::Result<Vec<u16>> {
        (0..3).map(|member| status(cluster, member, login, "GET /althing/v1/dashboard/keys")).collect()
    };
    ensure!(statuses(cluster, &ended)? == [200; 3]);
    ensure!(status(cluster, 1, &ended, &format!("DELETE {SESSION}"))? == 200);
    ensure!(statuses(cluster, &ended)? == [401; 3] && statuses(cluster, &kept)? == [200; 3]);
    ensure!(status(cluster, 2, &ended, r#"POST /v3/kv/range {"key":"YQ=="}"#)? == 401);

    cluster.kill(&[0])?;
    cluster.restart(&[0])?;
    cluster.wait_until_ready()?;
    expect(cluster, &kept, "GET /althing/v1/dashboard/keys", 200)?;
    ensure!(statuses(cluster, &ended)? == [401; 3], "a restart has revived the login");
    println!("rights: logging out ends that login on every member, and no other");
    Ok(())
}

fn cut_off(cluster: &mut Cluster) -> anyhow::Result<()> {
    let (ann, put) = (basic("ann"), format!("PUT {CART} 1"));
    let mut connection = redis_as(cluster, 0, "ann")?;
    expect(cluster, &ann, &put, 200)?;
    let since = Instant::now();
    cluster.kill(&[1, 2])?;
    while status(cluster, 0, &ann, &put)? == 200 {
        ensure!(since.elapsed() < CUT_OFF_MAX + NOTICED_WITHIN, "the member still takes eventual writes");
        std::thread::sleep(Duration::from_millis(500));
    }
    // The member may have looked at its quorum a moment before the kill.
    ensure!(since.elapsed() > CUT_OFF_MAX - Duration::from_secs(3), "refused after {:?}", since.elapsed());

    for (user, request, expected) in [
        ("ann", format!("GET {CART}"), 503),
        ("backup", "GET /althing/v1/export/redis".to_owned(), 503),
        ("root", put.clone(), 503),
        ("root", "GET /althing/v1/export/redis".to_owned(), 200),
        ("ann", "GET /althing/v1/doctor".to_owned(), 200),
    ] {
        let found = status(cluster, 0, &basic(user), &request)?;
        ensure!(found == expected, "{user} got {found} for {request}");
    }
    let stale_read = r#"POST /v3/kv/range {"key":"YQ==","serializable":true}"#;
    ensure!(status(cluster, 0, &log_in(cluster)?, stale_read)? == 503, "etcd's API serves the login");
    ensure!(connection.call("acl whoami").is_err(), "the Redis port serves an open connection");
    cluster.redis("redis", 0)?.expect("auth ann pw", "TRYAGAIN this member has had no quorum")?;
    // The member cannot know what the others have committed, so the file is saved and reported as partial.
    let saved = cluster.dir().join("saved.db");
    let save = format!("snapshot save {} --keyspace default", saved.display());
    client(cluster, "root").is_refused(&save, "was saved, but is partial")?;
    ensure!(saved.exists(), "root got no backup");

    cluster.restart(&[1, 2])?;
    expect(cluster, &ann, &put, 200)?;
    println!(
        "rights: a member without a quorum refuses logins after 30 s, but for diagnosis and root's backups"
    );
    Ok(())
}

/// Returns the header line with a new token of `ann`.
fn log_in(cluster: &Cluster) -> anyhow::Result<String> {
    let request = format!(r#"POST {SESSION} {{"name":"ann","password":"pw"}}"#);
    let (_, response) = answer(send(cluster, 0, "", &request)?)?;
    let body: serde_json::Value =
        serde_json::from_str(response.split_once("\r\n\r\n").context("no body")?.1)?;
    Ok(format!("Authorization: Bearer {}\r\n", body["token"].as_str().context("no token")?))
}

fn status(cluster: &Cluster, member: usize, login: &str, request: &str) -> anyhow::Result<u16> {
    Ok(answer(send(cluster, member, login, request)?)?.0)
}

/// Waits until the first member gives this status.
fn expect(cluster: &Cluster, login: &str, request: &str, expected: u16) -> anyhow::Result<()> {
    eventually(|| {
        let found = status(cluster, 0, login, request)?;
        ensure!(found == expected, "{request} got {found}");
        Ok(())
    })
}
