//! An unmodified redis-py.

use std::process::Command;

use cluster::tools::{self, Althing};

use super::deployment::{CART, Deployment};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let python = tools::python_with("eventual", &["redis==8.2.1"])?;
    let deployment = Deployment::start(althing, 3, &[])?;
    deployment.create(CART, "--quorum strict")?;
    let script = tools::scripts_dir().join("clients/eventual/redis_py.py");
    let ports = deployment.cluster.ports(CART).into_iter().map(|port| port.to_string());
    print!("{}", tools::run(Command::new(python).arg("-B").arg(script).args(ports))?);
    Ok(())
}
