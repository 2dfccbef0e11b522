//! Users that a release with services stored may do the same after an upgrade. `e2e released` covers the first release.

use std::path::Path;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;
use rustix::process::Signal;

use super::scopes::perform;
use super::teams::{add_user, client, run_all, start};

/// Each is a user, its role and its permission.
const USERS: [(&str, &str); 9] = [
    ("prefix", "readwrite a --prefix"),
    ("reader", "read  --prefix"),
    ("writer", "write  --prefix"),
    ("slash", "readwrite / --prefix"),
    ("registry", "readwrite registry/ --prefix"),
    ("range", "readwrite registry/kv/b registry/services/b"),
    ("dtm", "read /althing/traces"),
    ("backup", "readwrite /althing/routes/a"),
    ("anonymous", "readwrite b"),
];

/// Each runs with `a` and with `b` for `$`.
const OPERATIONS: [&str; 20] = [
    "althing get $",
    "althing put $ 1",
    "althing --keyspace other put $ 1",
    "althing --keyspace system get $",
    "redis get $",
    "redis set $ 1",
    "redis eval return(redis.call('get','$')) 0",
    "redis flushall",
    "http GET /v1/kv/$",
    "http DELETE /v1/kv/$?recurse",
    "http PUT /v1/session/create {}",
    r#"http PUT /v1/agent/service/register {"Name":"$"}"#,
    r#"http PUT /v1/catalog/deregister {"Node":"$"}"#,
    r#"http PUT /althing/v1/routes/$ {"host":"$.test","service":"$"}"#,
    "http POST /althing/v1/gateway/spans []",
    "http GET /althing/v1/traces",
    "http GET /api/dtmsvr/query?gid=$",
    "http GET /althing/v1/zookeeper/zookeeper/node",
    "http GET /althing/v1/zookeeper/zookeeper/image",
    "http PUT /althing/v1/eventual/carts/keys/$ 1",
];

pub(super) fn run(althing: &Althing, released: &Path) -> anyhow::Result<()> {
    let old = Althing { binary: released.to_owned(), consensus: althing.consensus };
    let mut cluster = start(&old, 1, &["redis", "zookeeper", "gateway"])?;
    let admin = cluster.admin();
    run_all(&admin, "keyspace create other; keyspace create carts --model eventual --replicas 1")?;
    for (user, permission) in USERS {
        add_user(&admin, user, user)?;
        admin.run(&format!("role grant-permission {user} {permission}"))?;
    }
    admin.run("auth enable")?;
    let before = refusals(&cluster)?;
    let total = (USERS.len() + 1) * OPERATIONS.len() * 2;
    ensure!((total / 2..total - 50).contains(&before.len()), "{} of {total} are refused", before.len());

    cluster.stop(0, Signal::TERM)?;
    cluster.set_binary(&althing.binary);
    cluster.restart(&[0])?;
    let root = cluster::Client::new(althing.binary.clone(), cluster.endpoints())
        .with([("ETCDCTL_USER", "root:pw".to_owned())]);
    for step in ["upgrade status", "upgrade finalize"] {
        eventually(|| root.run(step))?;
        eventually(|| client(&cluster, "root").run("--keyspace carts put ready 1"))?;
        let after = refusals(&cluster)?;
        let changed: Vec<_> =
            before.iter().chain(&after).filter(|it| before.contains(it) != after.contains(it)).collect();
        ensure!(changed.is_empty(), "after {step}, these differ: {changed:#?}");
    }
    println!(
        "rights: the same {} of {total} operations are refused by the release, after the upgrade and after finalize",
        before.len()
    );
    Ok(())
}

fn refusals(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let mut refused = Vec::new();
    for user in USERS.map(|(user, _)| user).into_iter().chain(["nobody"]) {
        for operation in
            OPERATIONS.iter().flat_map(|operation| ["a", "b"].map(|name| operation.replace('$', name)))
        {
            let answer = perform(cluster, user, &operation)?;
            if ["401 Unauthorized", "403 Forbidden", "permission", "NOAUTH", "user name is empty"]
                .iter()
                .any(|sign| answer.contains(sign))
            {
                refused.push(format!("{user} {operation}"));
            }
        }
    }
    Ok(refused)
}
