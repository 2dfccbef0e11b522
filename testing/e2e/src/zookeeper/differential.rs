//! The same generated requests go to Debian's ZooKeeper and to Althing (`differential.py`).

use cluster::tools::Althing;

use super::ensemble::Ensemble;
use super::members;
use super::script;

const REQUESTS: u32 = 2_000;

pub(super) fn run(althing: &Althing, seed: u64) -> anyhow::Result<()> {
    let reference = Ensemble::start(1, &["-XX:TieredStopAtLevel=1", "-Xmx256m"], "forceSync=no\n")?;
    let mut command = script::kazoo("differential.py")?;
    command.args([reference.hosts(), seed.to_string(), REQUESTS.to_string()]);
    script::run(command, &mut members::start(althing, 1)?)
}
