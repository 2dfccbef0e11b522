//! Bits that flip in the files of a member that is down. The operator replaces the member unless it recovers.

use std::fs;
use std::time::Duration;

use event_schema::Kind;
use operator::{Step, doctor};

use crate::journal;
use crate::services::MEMORY_ONLY_KEYSPACE;
use crate::setup::pick;
use crate::site::{Lane, Site};

const UNVERIFIED: &str = "the last verification of the archive has failed";

/// Cuts the power, and damages the member's journal, or the log or the state of one of its replicas.
pub fn any_replica(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.lose_power(node, lasts)?;
    let groups =
        fs::read_dir(site.cluster.nodes[node].data_dir.join("groups")).into_iter().flatten().flatten();
    let mut replicas: Vec<_> =
        groups.map(|group| format!("groups/{}/member", group.file_name().display())).collect();
    replicas.push("member".to_owned());
    let replica = &replicas[site.rng.below(replicas.len() as u64) as usize];
    let directory = format!("{replica}/{}", pick(&mut site.rng, &["log", "state"]));
    let shared = fs::read_dir(site.cluster.nodes[node].data_dir.join("journal")).into_iter().flatten();
    // Beside its lock, it has a segment only while it is in use.
    let hits_journal = shared.count() > 1 && site.rng.below(2) == 0;
    flip_bits(site, node, if hits_journal { "journal" } else { &directory }, 1, lasts)
}

/// Does nothing while members change, or if another member has been damaged or cloned: two can lose the only copies of a write.
pub fn flip_bits(
    site: &mut Site,
    node: usize,
    directory: &str,
    count: u32,
    lasts: Duration,
) -> anyhow::Result<()> {
    let has_other_old_disk =
        site.cloned.is_some_and(|cloned| cloned != node) && site.setup.lasting().is_none();
    if !site.is_free(Lane::Members) || has_other_old_disk || *site.damaged.get_or_insert(node) != node {
        return Ok(());
    }
    let member = &site.cluster.nodes[node];
    journal::record(journal::node_at(member.ip), Kind::DiskFault, format!("bits flip in {directory}"));
    site.machine(node).flip_bits(&member.data_dir.join(directory), count);
    site.change(Lane::Members, node, lasts, &[&[Step::Hold, Step::Mend]])
}

/// Parts of what doctor rightly still reports after a repair or a disk fault, or after a keyspace that skips syncs or has no files has
/// lost writes.
pub fn findings(site: &Site) -> Vec<String> {
    let repaired = site.damaged.into_iter().flat_map(|node| doctor::repaired_damage(site.cluster.name(node)));
    let suspects = site.damaged.into_iter().chain(site.cloned);
    let old = suspects.map(|node| {
        format!(
            "member {} has started on an old copy of its data directory, and has been repaired",
            site.cluster.name(node)
        )
    });
    let losses =
        [format!("keyspace {MEMORY_ONLY_KEYSPACE} lost its data"), crate::power_cuts::LOSS_REPORT.to_owned()];
    let unverified = has_disk_failed_a_verification().then(|| UNVERIFIED.to_owned());
    repaired.chain(old).chain(losses).chain(unverified).collect()
}

/// A verification of the archive replays it in the member's data directory. If that disk fails it, the next one is due ten minutes later.
fn has_disk_failed_a_verification() -> bool {
    journal::has_line_since(Duration::ZERO, |line| {
        line.starts_with("cannot verify the continuous archive")
            && line.contains("/data/verify")
            && line.contains("(os error")
    })
}
