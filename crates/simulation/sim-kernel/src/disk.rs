//! Seeded disks: each node's [`SimDisk`], and bit rot while the node is down.

use storage::{Plan, SimDisk};
use types::NodeId;

use crate::random::{self, Purpose};

/// Whether a disk may confirm its last write before a power cut and then lose it without a trace. No protocol always survives
/// that: the write may be the vote, or the copy, that a majority relied on.
const LAST_WRITES_MAY_VANISH: bool = false;

/// An empty disk for `node`. The seed decides how it tears and loses writes when a fault hits it.
pub fn new_disk(seed: u64, node: NodeId) -> SimDisk {
    let disk = SimDisk::default();
    disk.set_plan(Plan::random(random::rng(seed, Purpose::Disk, [node.0, 0, 2]).next_u64(), []));
    disk.keep_last_write(!LAST_WRITES_MAY_VANISH);
    disk
}

/// Flips `count` random bits in the files of `node`, before its boot number `boot`.
pub fn flip_bits(disk: &SimDisk, seed: u64, node: NodeId, boot: u64, count: u32) {
    let mut rng = random::rng(seed, Purpose::Disk, [node.0, boot, 1]);
    let names = disk.names();
    for _ in 0..count {
        let Some(name) = rng.pick(&names) else { return };
        let size = disk.content(name).map_or(0, |content| content.len() as u64);
        disk.flip_bit(name, rng.below(size), rng.below(8) as u32);
    }
}
