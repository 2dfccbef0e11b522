//! Scripts of ours, one a client, below `testing/e2e/clients`: keys, transactions, watches, leases, locks, elections, users and
//! certificates, as far as the client has them.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use cluster::Cluster;
use cluster::tools::{self, Althing};
use tls::testing::{Authority, Wish};

use super::{Client, etcd_client, etcdctl};

/// The package was generated for protobuf 3, and calls tenacity as releases before 7 had it.
const PYTHON_PACKAGES: &[&str] = &["etcd3==0.12.0", "protobuf<3.21", "setuptools<80", "tenacity==6.3.1"];
const ASYNCIO_PACKAGES: &[&str] = &["aetcd==1.0.0"];
const NODE_PACKAGES: &[&str] = &["etcd3@1.1.2"];

/// Idle watchers hear of progress this often, so that scripts need not wait for ten minutes.
const PROGRESS_INTERVAL: &str = "300ms";

/// Makes one of the clusters tell users apart before the scripts come.
const USERS: &[&str] = &[
    "user add root:rootpwd",
    "user grant-role root root",
    "user add ann:annpwd",
    "role add ann",
    "role grant-permission ann readwrite --prefix ann/",
    "user grant-role ann ann",
    "auth enable",
];

/// Runs the scripts of `clients`.
///
/// # Errors
/// If a claim does not hold, or a client cannot be installed.
pub fn run(althing: &Althing, clients: &[Client]) -> anyhow::Result<()> {
    let scripts = clients.iter().map(|client| script(*client)).collect::<anyhow::Result<Vec<_>>>()?;

    let progress = ["--watch-progress-notify-interval".to_owned(), PROGRESS_INTERVAL.to_owned()];
    let open = Cluster::plan(althing, althing.nodes())?.with_flags(&progress).started()?;
    let authority = Arc::new(Authority::new());
    let secure = Cluster::plan(althing, althing.nodes())?;
    let secure = secure.secured(Some(authority.clone())).started()?;
    let shown = authority.options("client", Wish::default());
    USERS.iter().try_for_each(|line| etcdctl(&secure, Some(&shown), line).map(drop))?;

    let endpoint = |cluster: &Cluster| format!("127.0.0.1:{}", cluster.nodes[1].client_port);
    let files: Vec<PathBuf> =
        [shown.trusted_ca_file, shown.cert_file, shown.key_file].into_iter().flatten().collect();
    for (name, mut script) in scripts {
        println!("{name}:");
        script.args([endpoint(&open), endpoint(&secure)]).args(&files);
        print!("{}", tools::run(&mut script)?);
    }
    Ok(())
}

/// Installs a client and returns its name and its script, which takes two endpoints and three files.
fn script(client: Client) -> anyhow::Result<(&'static str, Command)> {
    let file = |name: &str| tools::scripts_dir().join("clients").join(name);
    let (name, program, arguments) = match client {
        Client::Go => ("Go, clientv3", tools::go_program(&file("go_clientv3.go"))?, None),
        Client::Python => {
            let python = tools::python_with("python-etcd3", PYTHON_PACKAGES)?;
            ("Python, etcd3", python, Some(file("python_etcd3.py")))
        }
        Client::Asyncio => {
            let python = tools::python_with("python-aetcd", ASYNCIO_PACKAGES)?;
            ("Python, aetcd", python, Some(file("python_aetcd.py")))
        }
        Client::Node => ("Node, etcd3", PathBuf::from("node"), Some(file("node_etcd3.js"))),
        Client::Rust => ("Rust, etcd-client", etcd_client::script()?, None),
    };
    let mut command = Command::new(program);
    command.args(arguments);
    if client == Client::Node {
        command.env("NODE_PATH", tools::node_modules_with(NODE_PACKAGES)?.join("node_modules"));
    }
    Ok((name, command))
}
