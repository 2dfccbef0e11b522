//! One member on which etcd needs a client certificate, Redis a password, ZooKeeper only its ACLs, and the gateway nothing.

use std::process::Command;
use std::sync::Arc;

use anyhow::ensure;
use cluster::redis::Connection;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{Client, Cluster, free_port, http};
use tls::testing::{Authority, Wish};

use super::setup::{FAST_HASHES, add_users, as_user, grant_in, kazoo};

const RESTRICTED: &str = "guarded less";

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let public = Authority::named("public");
    let [(_, ca), (_, cert), (_, key)] =
        tools::etcdctl_certificates(&public.options("site", Wish::default()));
    let mut flags = vec![FAST_HASHES.to_owned(), "--client-cert-auth".to_owned()];
    let mut listen = |start: &str, options: &str| {
        free_port().inspect(|port| flags.push(format!("--listen={start}127.0.0.1:{port}{options}")))
    };
    let own = format!("?cert-file={cert}&key-file={key}");
    let (redis, zookeeper) =
        (listen("redis=tcp://", "?auth=required")?, listen("zookeeper=tcp://", "?auth=none")?);
    let gateway = listen("gateway=tls://", &own)?;
    let (plain, open) = (listen("events=tcp://", "")?, listen("events=tcp://", "?auth=none")?);
    let (required, trusted) =
        (listen("events=tcp://", "?auth=required")?, listen("events=tcp://", "?admin=true")?);
    let team = listen("events=tls://", &format!("{own}&trusted-ca-file={ca}&client-cert-auth=true"))?;
    let cluster =
        Cluster::plan(althing, 1)?.with_flags(&flags).secured(Some(Arc::new(Authority::new()))).started()?;
    let etcdctl = tools::etcd()?.join("etcdctl");
    let at = |port: u16| Client::new(etcdctl.clone(), format!("127.0.0.1:{port}"));
    let certified = |user: &str| {
        Client::new(etcdctl.clone(), format!("https://127.0.0.1:{team}"))
            .with(tools::etcdctl_certificates(&public.options(user, Wish::default())))
    };
    let check = || {
        let root = add_users(&cluster)?;
        root.insist("keyspace create events", "exists")?;
        grant_in(&root, &["events", "redis"])?;
        kazoo(zookeeper, &["own:acl"], "create('/z', b'v', acl.CREATOR_ALL_ACL)")?;
        each_has_its_own_login(redis, zookeeper)?;
        at(plain).run("put /b 1")?;
        cannot_administer(&cluster, &at(plain), plain)?;
        at(trusted).run("user list")?;
        at(required).is_refused("get /b", "auth=required")?;

        root.run("auth enable")?;
        each_has_its_own_login(redis, zookeeper)?;
        at(open).run("put /b 2")?;
        cannot_administer(&cluster, &at(open), open)?;
        at(plain).is_refused("get /b", "user name is empty")?;
        as_user(at(required), "ann:first-secret").run("put /a 1")?;
        certified("ann").run("put /a 1")?;
        certified("ann").is_refused("get /b", "permission denied")?;
        certified("root").is_refused("user list", RESTRICTED)?;
        let url = format!("https://127.0.0.1:{gateway}/");
        tools::run(Command::new("curl").args(["--silent", "--noproxy", "*", "--cacert", &ca, &url]))
    };
    cluster.explain(check())?;
    println!("login: each port has its own authentication and TLS, and a weaker one cannot administer");
    Ok(())
}

fn each_has_its_own_login(redis: u16, zookeeper: u16) -> anyhow::Result<()> {
    eventually(|| Connection::open(redis)?.expect("get /a", "NOAUTH"))?;
    let mut connection = Connection::open(redis)?;
    connection.expect("auth default anything", "WRONGPASS")?;
    connection.expect("auth ann first-secret", "OK")?;
    connection.expect("set /a 1", "OK")?;
    connection.expect("set /b 1", "NOPERM")?;
    ensure!(kazoo(zookeeper, &["own:acl"], "get('/z')[0]")? == "b'v'");
    ensure!(kazoo(zookeeper, &["root:root-secret"], "get('/z')")? == "NoAuthError");
    Ok(())
}

fn cannot_administer(cluster: &Cluster, etcdctl: &Client, port: u16) -> anyhow::Result<()> {
    let snapshot = format!("snapshot save {}", cluster.dir().join("snapshot").display());
    for line in ["user add eve:secret", "user get root", "auth disable", "member remove 1", &snapshot] {
        etcdctl.is_refused(line, RESTRICTED)?;
    }
    for target in ["POST /v3/auth/user/list", "POST /v3beta/auth/enable", "GET /debug/vars"] {
        let response = http::request(http::connect(("127.0.0.1", port))?, target, "", "")?;
        ensure!(response.status == 403 && response.body.contains(RESTRICTED), "{target}: {response:?}");
    }
    Ok(())
}
