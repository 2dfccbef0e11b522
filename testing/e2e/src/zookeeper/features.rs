//! What kazoo's suite and the comparison with ZooKeeper do not reach.

use std::sync::Arc;

use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};
use tls::testing::{Authority, Wish};

use super::members;
use super::script;

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    script::run(script::kazoo("features.py")?, &mut members::start(althing, 3)?)?;
    over_tls(althing)
}

fn over_tls(althing: &Althing) -> anyhow::Result<()> {
    let (authority, free) = (Arc::new(Authority::new()), free_ports(2)?);
    let host = format!("127.0.0.1:{}", free[1].0);
    let flags = ["--client-cert-auth".to_owned(), format!("--listen=zookeeper=tls://{host}")];
    let cluster = Cluster::plan_at(althing, &free[..1])?
        .with_flags(&flags)
        .secured(Some(authority.clone()))
        .started()?;
    let mut command = script::kazoo("over_tls.py")?;
    command.arg(&althing.binary).args([cluster.endpoints(), host]).arg(authority.certificate_file());
    for name in ["root", "ann"] {
        let shown = authority.options(name, Wish::default());
        command.args(shown.cert_file).args(shown.key_file);
    }
    print!("{}", tools::run(&mut command)?);
    Ok(())
}
