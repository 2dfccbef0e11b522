//! The same generated requests go to Debian's ZooKeeper and to Althing (`differential.py`).

use cluster::tools::Althing;

use super::ensemble::Ensemble;
use super::members;
use super::script;
use crate::differential::DifferentialOptions;

pub(super) fn run(althing: &Althing, options: &DifferentialOptions) -> anyhow::Result<()> {
    let reference = Ensemble::start(1, &["-XX:TieredStopAtLevel=1", "-Xmx256m"], "forceSync=no\n")?;
    let mut command = script::kazoo("differential.py")?;
    command.args([reference.hosts(), options.draw_seed().to_string(), options.requests.to_string()]);
    script::run(command, &mut members::start(althing, 3)?)
}
