//! Lasting tokens and the rotation of passwords, as each protocol's clients see them.

use std::io::{BufRead, BufReader, Write};

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Client, Cluster, http};

use super::setup::{FAST_HASHES, add_users, as_user, create_token, grant_in, kazoo};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 1)?.with_flags(&[FAST_HASHES]);
    let mut cluster = cluster.with_ports(&["redis", "memcached", "zookeeper", "dns"])?.started()?;
    let outcome = check(&mut cluster);
    cluster.explain(outcome)?;
    println!(
        "login: a token works on every protocol until it is revoked; a rotation drops nobody; all is audited"
    );
    Ok(())
}

pub(super) fn restore(althing: &Althing) -> anyhow::Result<()> {
    let start = || Cluster::plan(althing, 1)?.with_flags(&[FAST_HASHES]).started();
    let (old, new) = (start()?, start()?);
    let root = add_users(&old)?;
    let (token, revoked) = (create_token(&root, "kept")?, create_token(&root, "revoked")?);
    root.run("token revoke ann revoked")?;
    root.run("user passwd ann --keep-old --new-user-password second-secret")?;
    root.run("auth enable")?;
    let backup = old.dir().join("backup").display().to_string();
    root.run(&format!("snapshot save --all {backup}"))?;
    new.admin().run(&format!("snapshot restore {backup}"))?;

    let works = |secret: &str| as_user(new.admin(), &format!("ann:{secret}")).run("put /a 1").is_ok();
    let secrets = [token.as_str(), &revoked, "first-secret", "second-secret"];
    ensure!(secrets.map(works) == [true, false, true, true]);
    let root = as_user(new.admin(), "root:root-secret");
    root.run("user passwd ann --discard-old")?;
    root.run("token revoke ann kept")?;
    ensure!(secrets.map(works) == [false, false, false, true]);
    println!("login: a restored cluster has the tokens and both passwords");
    Ok(())
}

fn check(cluster: &mut Cluster) -> anyhow::Result<()> {
    let root = add_users(cluster)?;
    grant_in(&root, &["redis", "memcached", "zookeeper"])?;
    eventually(|| cluster.redis("redis", 0)?.expect("set /a 1", "OK"))?;
    let mut early = cluster.redis("redis", 0)?;
    early.expect("auth ann first-secret", "OK")?;
    root.run("auth enable")?;
    early.expect("get /a", "1")?;

    let token = tokens(cluster, &root)?;
    rotation(cluster, &root)?;
    audit_log(cluster, &token)
}

/// Returns a token that still works.
fn tokens(cluster: &mut Cluster, root: &Client) -> anyhow::Result<String> {
    let (token, other) = (create_token(root, "ci")?, create_token(root, "web")?);
    root.is_refused("token create ann ci", "already")?;
    root.is_refused("token create nobody ci", "not found")?;
    root.is_refused("token create ann a/b", "letters, digits")?;
    as_user(cluster.admin(), "ann:first-secret").is_refused("token create root mine", "permission denied")?;
    let listed = root.run("token list --json")?;
    ensure!(listed.contains("\"ci\"") && !listed.contains(&token), "{listed}");

    cluster.kill(&[0])?;
    cluster.restart(&[0])?;
    eventually(|| everywhere(cluster, &token, true))?;
    let mut open = cluster.redis("redis", 0)?;
    open.expect(&format!("auth root {token}"), "WRONGPASS")?;
    open.expect(&format!("auth ann {token}"), "OK")?;
    let login = serde_json::json!({ "name": "ann", "password": token });
    let session = http::json(cluster.nodes[0].address("default"), "POST /v3/auth/authenticate", &login)?;
    let session = session["token"].as_str().unwrap_or_default();
    ensure!(status(cluster, session, "GET /althing/v1/upgrade")? == 200);

    root.run("token revoke ann ci")?;
    open.expect("get /a", "NOAUTH")?;
    ensure!(status(cluster, session, "GET /althing/v1/upgrade")? == 401);
    everywhere(cluster, &token, false)?;
    everywhere(cluster, &other, true)?;
    Ok(other)
}

fn rotation(cluster: &Cluster, root: &Client) -> anyhow::Result<()> {
    let log_in = |password: &str, expected: &str| {
        let mut connection = cluster.redis("redis", 0)?;
        connection.expect(&format!("auth ann {password}"), expected).map(|()| connection)
    };
    let mut before = log_in("first-secret", "OK")?;
    log_in("second-secret", "WRONGPASS")?;
    root.run("user passwd ann --keep-old --new-user-password second-secret")?;
    root.is_refused("user passwd ann --keep-old --new-user-password third", "two passwords")?;
    before.expect("get /a", "1")?;
    let (mut old, mut new) = (log_in("first-secret", "OK")?, log_in("second-secret", "OK")?);

    root.run("user passwd ann --discard-old")?;
    before.expect("get /a", "NOAUTH")?;
    old.expect("get /a", "NOAUTH")?;
    new.expect("get /a", "1")?;
    (0..20).try_for_each(|_| log_in("first-secret", "WRONGPASS").map(drop))?;
    log_in("second-secret", "OK").map(drop)
}

fn audit_log(cluster: &Cluster, token: &str) -> anyhow::Result<()> {
    let login = format!("ann:{token}");
    as_user(cluster.admin(), &login).is_refused("put /b 1", "permission denied")?;
    let mut redis = cluster.redis("redis", 0)?;
    redis.expect(&format!("auth line\nbreak{} guess", "x".repeat(10_000)), "WRONGPASS")?;
    redis.expect("auth ann guess", "WRONGPASS")?;
    redis.expect(&format!("auth {token}"), "OK")?;
    redis.expect("get /b", "NOPERM")?;
    ensure!(redis.call("eval return(redis.call('get','/b')) 0").is_err());
    ensure!(status(cluster, token, &format!("PUT /v1/kv/b?token={token}"))? == 403);
    ensure!(kazoo(cluster.port("zookeeper", 0), &[&login], "create('/b')")? == "NoAuthError");
    as_user(cluster.admin(), "root:root-secret").run("keyspace delete memcached --yes")?;

    let log = std::fs::read_to_string(&cluster.nodes[0].log)?;
    let lines: Vec<_> =
        log.lines().filter(|line| line.contains("audit") && line.contains("127.0.0.1")).collect();
    for words in [
        ["denied", "ann", "etcd: Put"],
        ["denied", "ann", "redis: get"],
        ["denied", "ann", "redis: eval"],
        ["denied", "ann", "zookeeper: create"],
        ["denied", "ann", "PUT /v1/kv/b"],
        ["denied", "ann", "POST /althing/v1/tokens"],
        ["login failed", "ann", "wrong"],
        ["administration", "UserAdd", "done"],
        ["administration", "root", "revoked the token ci of ann"],
        ["administration", "root", "deleted the keyspace memcached"],
    ] {
        ensure!(
            lines.iter().any(|line| words.iter().all(|word| line.contains(word))),
            "no audit line has {words:?}"
        );
    }
    ensure!(lines.iter().all(|line| line.len() < 2000), "an audit line is not bounded");
    ensure!(!log.contains("nbreak"), "the log has a name that no user has");
    ensure!(!log.contains(token) && !log.contains("-secret"), "the log has a secret");
    Ok(())
}

/// Checks that every protocol accepts `token`, or that none does.
fn everywhere(cluster: &Cluster, token: &str, expected: bool) -> anyhow::Result<()> {
    let login = format!("ann:{token}");
    let mut memcached = http::connect(cluster.nodes[0].address("memcached"))?;
    write!(memcached, "set login 0 0 {}\r\nann {token}\r\n", login.len())?;
    let found = [
        ("etcdctl", as_user(cluster.etcdctl("default", 0)?, &login).run("put /a 1").is_ok()),
        ("etcd's JSON", status(cluster, token, "POST /v3/maintenance/status")? == 200),
        ("Consul", status(cluster, token, "GET /v1/catalog/services")? == 200),
        ("Redis", cluster.redis("redis", 0)?.call(&format!("auth {token}")).is_ok()),
        ("memcached", BufReader::new(memcached).lines().next().transpose()?.as_deref() == Some("STORED")),
        (
            "ZooKeeper",
            kazoo(cluster.port("zookeeper", 0), &["own:acl", &login], "get('/a')")? == "NoNodeError",
        ),
    ];
    ensure!(found.iter().all(|(_, works)| *works == expected), "the token works: {found:?}");
    Ok(())
}

fn status(cluster: &Cluster, token: &str, target: &str) -> anyhow::Result<u16> {
    let stream = http::connect(cluster.nodes[0].address("default"))?;
    Ok(http::request(stream, target, &format!("Authorization: Bearer {token}\r\n"), "")?.status)
}
