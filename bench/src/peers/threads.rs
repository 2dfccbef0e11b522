//! The threads of an idle member under `althing dev`.

use std::fs;
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;

use super::{Row, Run, Unit};

/// Longer than tokio keeps a spare thread.
const SETTLE: Duration = Duration::from_secs(11);
/// From the base port to the members' client and peer ports.
const OFFSETS: [u16; 6] = [0, 1, 20_000, 20_001, 30_000, 30_001];

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let counts = run.start(most_threads)?;
    run.add(Ok(Row::new(("", "a member under dev", Unit::Threads), None, &counts)));
    Ok(())
}

fn most_threads(build: &Althing) -> anyhow::Result<f64> {
    let is_free =
        |base: &u16| OFFSETS.iter().all(|offset| TcpListener::bind(("127.0.0.1", base + offset)).is_ok());
    let base = (12_379..13_000).step_by(7).find(is_free).context("no free ports")?;
    let (dir, mut command) = (tempfile::tempdir()?, Command::new(&build.binary));
    command.args(["dev", &format!("--base-port={base}")]).current_dir(&dir);
    let (dev, log) = Process::logged(dir.path(), &mut command)?;
    eventually(|| {
        let shown = fs::read_to_string(&log)?;
        ensure!(shown.contains("redis-cli"), "dev does not get ready:\n{shown}");
        Ok(())
    })?;
    std::thread::sleep(SETTLE);
    let counts = tools::run(Command::new("ps").args(["-o", "nlwp=", "--ppid", &dev.id().to_string()]))?;
    counts
        .split_whitespace()
        .filter_map(|count| count.parse().ok())
        .reduce(f64::max)
        .context("dev has no members")
}
