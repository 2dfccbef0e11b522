//! The oldest state of group 0 that this member may serve eventual keyspaces by.
//!
//! Group 0 makes its state durable only now and then, and without a quorum it cannot replay the rest. A member that restarts alone
//! could therefore find older users than it has enforced, or an older ring. So before it acts on a change of either, it makes group
//! 0's state durable and records here how new that is. After a restart it waits until the state is at least as new.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use etcd_machine::AuthStatus;

/// Three decimal numbers: the catalog's generation, the revision of the users, and 1 if authentication is on.
const FILE: &str = "floor";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) generation: u64,
    pub(crate) users: AuthStatus,
}

impl Floor {
    /// `None` if there is no such file, or it cannot be understood. The member then waits for a quorum.
    pub(crate) fn read(directory: &Path) -> Option<Floor> {
        let text = fs::read_to_string(directory.join(FILE)).ok()?;
        let numbers: Option<Vec<u64>> =
            text.strip_suffix('\n')?.split(' ').map(|it| it.parse().ok()).collect();
        match numbers?[..] {
            [generation, revision, enabled @ (0 | 1)] => {
                Some(Floor { generation, users: AuthStatus { enabled: enabled == 1, revision } })
            }
            _ => None,
        }
    }

    /// Replaces the file, atomically and durably.
    pub(crate) fn write(self, directory: &Path) -> io::Result<()> {
        let (path, AuthStatus { enabled, revision }) = (directory.join(FILE), self.users);
        let temporary = path.with_extension("new");
        let mut file = File::create(&temporary)?;
        writeln!(file, "{} {revision} {}", self.generation, u8::from(enabled))?;
        file.sync_all()?;
        fs::rename(temporary, path)?;
        File::open(directory)?.sync_all()
    }

    /// Whether `state` is at least as new.
    pub(crate) fn is_reached_by(self, state: Floor) -> bool {
        state.generation >= self.generation && !self.users.is_newer_than(state.users)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_from_before_authentication_was_turned_on_is_below_the_floor() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(Floor::read(directory.path()), None);
        let floor = Floor { generation: 3, users: AuthStatus { enabled: true, revision: 7 } };
        floor.write(directory.path()).unwrap();
        assert_eq!(Floor::read(directory.path()), Some(floor));

        assert!(floor.is_reached_by(Floor { generation: 4, ..floor }));
        assert!(!floor.is_reached_by(Floor { generation: 2, ..floor }));
        assert!(!floor.is_reached_by(Floor { users: AuthStatus { enabled: false, revision: 7 }, ..floor }));

        fs::write(directory.path().join(FILE), "3 7").unwrap();
        assert_eq!(Floor::read(directory.path()), None);
    }
}
