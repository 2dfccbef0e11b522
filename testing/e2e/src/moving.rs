//! `althing assess` and `althing compare` against real servers of all five systems, and a move from etcd and back.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use cluster::tools::{self, Althing};

use crate::registry::setup::conda_program;

/// Files that the checks need, and their Debian packages.
const PACKAGES: [(&str, &str); 4] = [
    ("/usr/bin/memcached", "memcached"),
    ("/usr/bin/nc", "netcat-openbsd"),
    ("/usr/bin/openssl", "openssl"),
    ("/usr/share/zookeeper/bin/zkServer.sh", "zookeeper"),
];

/// Options of the suite.
#[derive(clap::Args)]
pub struct MovingOptions {
    /// What to check
    #[arg(required = true)]
    parts: Vec<Part>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// What each system has and Althing lacks is named; logins, TLS and disabled commands
    Assess,
    /// A report's flags and commands give a keyspace with the source's login, users, settings and room
    Plan,
    /// Differences are found, also while both sides are written to
    Compare,
    /// The predicted sizes are within a third of what an import takes; needs an optimised build
    Memory,
    /// From etcd to Althing and back, under a writer and a watcher
    Etcd,
}

/// Runs the parts.
///
/// # Errors
/// A program cannot be installed, or a check fails.
pub fn run(althing: &Althing, options: &MovingOptions) -> anyhow::Result<()> {
    let programs = programs(althing)?;
    for part in &options.parts {
        let script = match part {
            Part::Assess => "assess.py",
            Part::Plan => "plan.py",
            Part::Compare => "compare.py",
            Part::Memory => "memory.py",
            Part::Etcd => "etcd_round_trip.py",
        };
        let mut python = Command::new("python3");
        python.arg("-B").arg(tools::scripts_dir().join("clients/moving").join(script));
        ensure!(python.envs(programs.clone()).status()?.success(), "{script} failed");
    }
    Ok(())
}

/// By the variables that `servers.py` reads.
fn programs(althing: &Althing) -> anyhow::Result<Vec<(&'static str, PathBuf)>> {
    for (file, package) in PACKAGES {
        if !Path::new(file).is_file() {
            tools::install(&[package])?;
        }
    }
    let etcd = tools::etcd()?;
    let jars = ["zookeeper-jute", "zookeeper", "slf4j-nop"].map(|jar| format!("/usr/share/java/{jar}.jar"));
    Ok(vec![
        ("ALTHING", althing.binary.clone()),
        ("ALTHING_SERVER", althing.binary.clone()),
        ("CONSUL", conda_program("consul")?),
        ("ETCD", etcd.join("etcd")),
        ("ETCDCTL", etcd.join("etcdctl")),
        ("MEMCACHED", PACKAGES[0].0.into()),
        ("REDIS_SERVER", crate::redis::programs::redis_7_4()?),
        ("VALKEY_SERVER", crate::redis::programs::valkey()?.join("valkey-server")),
        ("ZOOKEEPER_CLASS_PATH", jars.join(":").into()),
    ])
}
