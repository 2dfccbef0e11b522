//! Installs stock clients, and runs `clients/shop/soak.py`. It needs root.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};

const PYTHON_PACKAGES: &[&str] = &[
    "etcd3==0.12.0",
    "protobuf<3.21",
    "setuptools<80",
    "tenacity==6.3.1",
    "redis==8.2.1",
    "pymemcache==4.0.0",
    "kazoo==2.11.0",
    "py-consul==1.8.0",
];

/// `e2e soak`.
#[derive(clap::Args)]
pub struct SoakOptions {
    /// How long the load lasts. Below an hour, resources are sampled but not judged
    #[arg(long, value_name = "N", default_value_t = 60)]
    minutes: u32,
    /// Where the samples, logs, result and picture go
    #[arg(long, value_name = "DIR", default_value = "target/soak")]
    output: PathBuf,
}

/// # Errors
/// A client cannot be installed, an audit fails, or a resource keeps growing.
pub fn run(althing: &Althing, options: &SoakOptions) -> anyhow::Result<()> {
    let python = tools::python_with("python-soak", PYTHON_PACKAGES)?;
    let mut command = Command::new(python);
    command.arg("-uB").arg(tools::scripts_dir().join("clients/shop/soak.py"));
    command.arg(&althing.binary).arg(options.minutes.to_string()).arg(&options.output);
    let status = command.status().context("cannot start Python")?;
    ensure!(status.success(), "`soak`, which needs root, ended with {status}");
    Ok(())
}
