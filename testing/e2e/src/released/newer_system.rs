//! A cluster that has not been finalized refuses the keyspace `system` of a newer cluster's backup, whose rows its old members cannot read.

use std::fs;

use anyhow::bail;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::eventually;
use rustix::process::Signal;

use super::ROOT;

/// Backups of a new cluster in which the transaction `once` has committed.
pub struct NewerBackups {
    /// Stopped. Its directory holds the backups.
    source: Cluster,
}

impl NewerBackups {
    pub fn take(althing: &Althing) -> anyhow::Result<NewerBackups> {
        let source = Cluster::plan(althing, 1)?;
        let dir = source.dir().display().to_string();
        fs::create_dir(format!("{dir}/archive"))?;
        let archive = format!("--backup-to={dir}/archive");
        let mut source =
            source.with_flags(&[&archive, "--backup-continuous", "--archive-interval=1s"]).started()?;
        let admin = source.admin();
        admin.run("tx run --id once --put a=1")?;
        admin.run(&format!("snapshot save --all {dir}/live"))?;
        eventually(|| admin.run(&format!("snapshot restore {dir}/archive --keyspace=system --as=copy")))?;
        source.stop(0, Signal::KILL)?;
        let data_dir = source.nodes[0].data_dir.display();
        admin.run(&format!("snapshot save --all {dir}/stopped --data-dir {data_dir}"))?;
        Ok(NewerBackups { source })
    }

    pub fn check_refused(&self, target: &Cluster) -> anyhow::Result<()> {
        for backup in ["live", "stopped", &self.timeline()?, "live --keyspace=system"] {
            target.admin().is_refused(&self.restore(backup), "system needs cluster version")?;
        }
        Ok(())
    }

    pub fn check_restored(&self, target: &Cluster) -> anyhow::Result<()> {
        target.admin().run(&self.restore("live --keyspace=system"))?;
        target.admin().mentions(&format!("--user {ROOT} tx show once"), "committed")
    }

    /// The archive is of another cluster's history, so a restore must name its timeline.
    fn timeline(&self) -> anyhow::Result<String> {
        for entry in fs::read_dir(self.source.dir().join("archive"))? {
            let name = entry?.file_name().display().to_string();
            if name.starts_with("timeline-") {
                return Ok(format!("archive/{name}"));
            }
        }
        bail!("the archive has no timeline")
    }

    fn restore(&self, backup: &str) -> String {
        format!("--user {ROOT} snapshot restore {}/{backup}", self.source.dir().display())
    }
}
