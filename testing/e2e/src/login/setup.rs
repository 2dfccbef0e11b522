//! The users and clients that the parts share.

use std::process::Command;

use cluster::wait::eventually;
use cluster::{Client, Cluster, tools};

pub(super) const FAST_HASHES: &str = "--bcrypt-cost=4";

/// Adds `root`, and `ann` with the password `first-secret` and the keys below `/a` of `default`. Returns root's client.
pub(super) fn add_users(cluster: &Cluster) -> anyhow::Result<Client> {
    let admin = cluster.admin();
    for line in [
        "user add root:root-secret",
        "user grant-role root root",
        "user add ann:first-secret",
        "role add ann",
        "role grant-permission ann readwrite /a --prefix",
        "user grant-role ann ann",
    ] {
        admin.run(line)?;
    }
    Ok(as_user(admin, "root:root-secret"))
}

/// Gives `ann` the keys below `/a` in more keyspaces. The keyspace of a port is created a moment after the start.
pub(super) fn grant_in(root: &Client, keyspaces: &[&str]) -> anyhow::Result<()> {
    for keyspace in keyspaces {
        eventually(|| {
            root.run(&format!("role grant-permission ann readwrite /a --prefix --keyspace {keyspace}"))
        })?;
    }
    Ok(())
}

pub(super) fn as_user(client: Client, login: &str) -> Client {
    client.with([("ETCDCTL_USER", login.to_owned())])
}

/// Creates a token for `ann`. A new cluster takes a moment to reach the version that has tokens.
pub(super) fn create_token(root: &Client, name: &str) -> anyhow::Result<String> {
    eventually(|| root.run(&format!("token create ann {name}")))
}

/// Evaluates `call` on a kazoo client that has sent these digests. Returns the value, or the name of the error.
pub(super) fn kazoo(port: u16, digests: &[&str], call: &str) -> anyhow::Result<String> {
    let script = format!(
        "import sys, kazoo.client, kazoo.exceptions, kazoo.security as acl
zk = kazoo.client.KazooClient('127.0.0.1:{port}', auth_data=[('digest', it) for it in sys.argv[1:]])
zk.start(60)
try: print(zk.{call})
except kazoo.exceptions.ZookeeperError as error: print(type(error).__name__)"
    );
    let python = tools::python_with("python-kazoo", &["kazoo==2.11.0"])?;
    Ok(tools::run(Command::new(python).args(["-c", &script]).args(digests))?.trim().to_owned())
}
