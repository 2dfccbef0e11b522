//! The file `member/old-disk`, which keeps a replica from voting until it has been repaired.
//!
//! ```text
//!   a peer knows of a start or entries that the disk lacks ──▶ member/starts says so ──▶ the process restarts
//!   ──▶ every replica is marked ──▶ each abstains, and catches up ──▶ its mark is removed
//! ```
//!
//! All replicas are marked, because a disk is reverted as a whole, and its peers know only of some of what it has lost.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use consensus::{Membership, Standing};
use types::NodeId;

use crate::member_file::replace;

const MARKER: &str = "old-disk";

/// Marks the replica of group 0 in `member`, and the others, which are two levels below its data directory.
pub(crate) fn mark_all(member: &Path) -> io::Result<()> {
    let mut replicas = vec![member.to_owned()];
    for kind in member.parent().map(subdirectories).transpose()?.unwrap_or_default() {
        // The root of a volume has `lost+found`, which only root may list.
        match subdirectories(&kind) {
            Ok(found) => replicas.extend(found.into_iter().map(|replica| replica.join("member"))),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            Err(error) => return Err(error),
        }
    }
    replicas.retain(|replica| replica.join("log").is_dir());
    replicas.iter().try_for_each(|replica| replace(replica, &replica.join(MARKER), b""))
}

pub(crate) fn is_marked(member: &Path) -> bool {
    member.join(MARKER).try_exists().unwrap_or(true)
}

pub(crate) fn unmark(member: &Path) -> io::Result<()> {
    match fs::remove_file(member.join(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(member)?.sync_all()),
    }
}

/// Whether a marked replica must abstain. One of two voters need not, and could never be repaired if it did: every quorum includes the
/// other voter, which has all committed entries and remembers its own votes. A sole voter has nobody to be repaired from.
pub(crate) fn must_abstain(membership: &Membership, replica: NodeId) -> bool {
    membership.standing(replica) != Some(Standing::Voter) || membership.voters().count() > 2
}

fn subdirectories(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths =
        fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.is_dir());
    Ok(paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_replica_of_a_data_directory_is_marked_and_each_is_unmarked_alone() {
        let data = tempfile::tempdir().unwrap();
        let replicas = ["member", "groups/1/member", "groups/2-1/member"].map(|it| data.path().join(it));
        replicas.iter().for_each(|replica| fs::create_dir_all(replica.join("log")).unwrap());
        fs::create_dir(data.path().join("groups/3")).unwrap();
        mark_all(&replicas[0]).unwrap();
        unmark(&replicas[1]).unwrap();
        assert_eq!(replicas.map(|replica| is_marked(&replica)), [true, false, true]);
    }
}
