//! The Redis and memcached ports over TLS, with redis-cli and pymemcache.

use std::process::Command;
use std::sync::Arc;

use anyhow::ensure;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{Cluster, free_ports};
use tls::testing::{Authority, Wish};

use super::programs;
use crate::memcached;

const USERS: [&str; 8] = [
    "user add root:secret",
    "user grant-role root root",
    "user add app:password",
    "role add app",
    "role grant-permission app readwrite app: --prefix --keyspace redis",
    "role grant-permission app readwrite app: --prefix --keyspace memcached",
    "user grant-role app app",
    "auth enable",
];

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let (authority, free) = (Arc::new(Authority::new()), free_ports(2)?);
    let (redis_port, memcached_port) = free[1];
    let flags = [
        "--client-cert-auth".to_owned(),
        format!("--listen=redis=tls://127.0.0.1:{redis_port}"),
        format!("--listen=memcached=tls://127.0.0.1:{memcached_port}"),
    ];
    let cluster = Cluster::plan_at(althing, &free[..1])?
        .with_flags(&flags)
        .secured(Some(authority.clone()))
        .started()?;
    let [root, app] = ["root", "app"].map(|name| authority.options(name, Wish::default()));
    let stranger = Authority::named("other");
    let forged = tls::Options {
        trusted_ca_file: root.trusted_ca_file.clone(),
        ..stranger.options("root", Wish::default())
    };

    let expect = |certificate: Option<&tls::Options>, line: &str, expected: &str| {
        let reply = redis_cli(redis_port, certificate, line)?;
        ensure!(reply.starts_with(expected), "`{line}` answered {reply:?}, not {expected:?}");
        Ok(())
    };
    eventually(|| expect(Some(&app), "set other before", "OK"))?;
    for certificate in [None, Some(&forged)] {
        ensure!(
            expect(certificate, "set other overwritten", "OK").is_err(),
            "a client without a valid certificate was served"
        );
    }
    for line in USERS {
        let mut command = Command::new(&althing.binary);
        command.envs(tools::etcdctl_certificates(&root)).env("ETCDCTL_COMMAND_TIMEOUT", "30s");
        tools::run(command.args(["--endpoints", &cluster.endpoints()]).args(line.split(' ')))?;
    }
    expect(Some(&app), "acl whoami", "app")?;
    expect(Some(&app), "set app:1 mine", "OK")?;
    expect(Some(&app), "get other", "NOPERM")?;
    expect(Some(&root), "get other", "before")?;
    tools::run(memcached::client("tls", memcached_port)?.envs(tools::etcdctl_certificates(&app)))?;
    println!(
        "redis: over TLS, the Redis and memcached ports refuse plain text, and a certificate names the user"
    );
    Ok(())
}

/// What redis-cli prints. Without a certificate it does not use TLS.
fn redis_cli(port: u16, certificate: Option<&tls::Options>, line: &str) -> anyhow::Result<String> {
    let mut command = Command::new(programs::tool("redis-cli")?);
    command.args(["-h", "127.0.0.1", "-p", &port.to_string()]);
    if let Some(certificate) = certificate {
        let [(_, ca), (_, cert), (_, key)] = tools::etcdctl_certificates(certificate);
        command.args(["--tls", "--cacert", &ca, "--cert", &cert, "--key", &key]);
    }
    tools::run(command.args(line.split(' ')))
}
