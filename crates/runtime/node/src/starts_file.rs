//! `member/starts` and `member/peer-starts`: the starts that this disk has counted, and those of the other members.
//!
//! Their bytes are specified in `docs/internals/state-format.md`. Release 0.7.0 ignores both files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use member_starts::{Announcement, History, OldDisk};
use transport::{Starts, StartsConfig, StartsStore, StoredPeer, process_id};
use types::Wire;
use types::sync::lock;

use crate::address_file;
use crate::config::Config;
use crate::errors::{NodeError, StartError};
use crate::member_file::replace;
use crate::old_disk;
use crate::shared::Shared;

const OWN: &str = "starts";
const PEERS: &str = "peer-starts";
const FORMAT: u8 = 1;
const UNCLEAN_STARTS_KEPT: usize = 16;

/// The contents of `member/starts`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OwnStarts {
    /// The member's name at its last start.
    name: String,
    history: History,
    /// Set by a start, and cleared by a clean stop.
    is_running: bool,
    /// The disk was found old, and its replicas are not marked yet.
    is_old: bool,
    /// In Unix milliseconds, oldest first.
    unclean_starts: Vec<u64>,
}

types::wire_fields! { OwnStarts { name, history, is_running, is_old, unclean_starts } }

/// The start of this process, once its disk has counted it.
pub(crate) struct CountedStart {
    /// The directory `member`; `None` for an ephemeral node.
    directory: Option<PathBuf>,
    process: u64,
    was_old: bool,
    own: OwnStarts,
}

/// Writes both files while the member runs.
pub(crate) struct StartFiles {
    directory: Option<PathBuf>,
    own: Mutex<OwnStarts>,
    shared: Weak<Shared>,
}

impl CountedStart {
    /// Counts a start in the locked directory `member`. If the last process has found the disk old, marks all replicas first.
    ///
    /// # Errors
    /// The replicas of an old disk cannot be marked.
    pub(crate) fn count(member: Option<&Path>, name: &str) -> Result<CountedStart, StartError> {
        let process = process_id(rand::random());
        let Some(member) = member else {
            return Ok(CountedStart { directory: None, process, was_old: false, own: OwnStarts::default() });
        };
        let found: OwnStarts = read(member, OWN).unwrap_or_default();
        if found.is_old {
            old_disk::mark_all(member).map_err(|source| StartError::System {
                what: "to mark the replicas of an old disk",
                source,
            })?;
        }
        let mut own = OwnStarts { name: name.to_owned(), is_running: true, is_old: false, ..found.clone() };
        own.history.count(process);
        if found.is_running {
            own.unclean_starts.push(u64::try_from(timing::unix_now().as_millis()).unwrap_or(u64::MAX));
            own.unclean_starts.drain(..own.unclean_starts.len().saturating_sub(UNCLEAN_STARTS_KEPT));
        }
        // A member must start on a full disk, to free space. It then announces only the earlier starts (`CountedBeforeAnnounced`).
        if let Err(error) = write(member, OWN, &own) {
            tracing::warn!("this start is not counted, because member/{OWN} cannot be written: {error}");
            own.history = found.history;
        }
        Ok(CountedStart { directory: Some(member.to_owned()), process, was_old: found.is_old, own })
    }

    /// Hands the start to the connections. `disk` is the incarnation of group 0's replica.
    pub(crate) fn open(
        self,
        config: &Config,
        shared: &Arc<Shared>,
        disk: u64,
        byzantine_max: Option<usize>,
    ) -> Arc<StartFiles> {
        let CountedStart { directory, process, was_old, own } = self;
        let (history, unclean_starts) = (own.history.clone(), own.unclean_starts.clone());
        let peers = directory.as_deref().and_then(|member| read(member, PEERS)).unwrap_or_default();
        let files = Arc::new(StartFiles { directory, own: Mutex::new(own), shared: Arc::downgrade(shared) });
        let clock = shared.clock;
        config.port.starts.open(StartsConfig {
            own: Announcement { process, disk, history, peer_urls: config.peer_urls(), was_old },
            unclean_starts,
            peers,
            byzantine_max,
            clock: Box::new(move || clock.mono()),
            metrics: shared.metrics.peers.clone(),
            store: files.clone(),
        });
        files
    }
}

impl StartFiles {
    /// Ends the run. After a clean stop, the next start is not reported as unclean.
    pub(crate) fn close(&self, starts: &Starts, is_clean: bool) {
        if is_clean {
            starts.save();
            if let Err(error) = self.update(&|own| own.is_running = false) {
                tracing::warn!("cannot record the clean stop in member/{OWN}: {error}");
            }
        }
        starts.close();
    }

    fn update(&self, change: &dyn Fn(&mut OwnStarts)) -> io::Result<()> {
        let mut own = lock(&self.own);
        change(&mut own);
        self.directory.as_deref().map_or(Ok(()), |member| write(member, OWN, &*own))
    }
}

impl StartsStore for StartFiles {
    fn save_peers(&self, peers: Vec<StoredPeer>) -> io::Result<()> {
        self.directory.as_deref().map_or(Ok(()), |member| write(member, PEERS, &peers))
    }

    fn found_old(&self, finding: OldDisk) {
        // In one write: with the adopted starts the peers let the disk in, so it must already be bound to abstain.
        let recorded = self.update(&|own| {
            own.is_old = true;
            own.is_running = false; // the restart that follows is no crash
            if let OldDisk::Starts(starts) = &finding {
                own.history.adopt(starts);
            }
        });
        let path = self.directory.as_deref().map(|member| member.display().to_string()).unwrap_or_default();
        let error = match recorded {
            Ok(()) => NodeError::OldDisk { path, reason: finding.to_string() },
            Err(error) => NodeError::State { path, reason: error.to_string() },
        };
        self.shared.upgrade().iter().for_each(|shared| shared.fail(error.clone()));
    }
}

/// The name under which the member in this directory has last started.
pub(crate) fn last_name(member: &Path) -> Option<String> {
    read::<OwnStarts>(member, OWN).map(|own| own.name)
}

/// Whether the member in this directory has ever followed another member's process.
pub(crate) fn has_met_peers(member: &Path) -> bool {
    read::<Vec<StoredPeer>>(member, PEERS).is_some_and(|peers| !peers.is_empty())
}

/// After the repair of a lost quorum, what this replica holds counts as committed, whatever any member has acknowledged before.
pub(crate) fn accept_as_current(member: &Path) -> io::Result<()> {
    if let Some(own) = read::<OwnStarts>(member, OWN).filter(|own| own.is_old) {
        write(member, OWN, &OwnStarts { is_old: false, ..own })?;
    }
    if member.join(PEERS).exists() {
        write(member, PEERS, &Vec::<StoredPeer>::new())?;
    }
    address_file::forget(member)?;
    old_disk::unmark(member)
}

/// `None` if the file is missing or damaged. A disk without its starts looks old to its peers, and is repaired.
pub(crate) fn read<T: Wire>(member: &Path, name: &str) -> Option<T> {
    let bytes = match fs::read(member.join(name)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => {
            tracing::warn!("member/{name} cannot be read, and is ignored: {error}");
            return None;
        }
    };
    let content = unseal(&bytes);
    if content.is_none() {
        tracing::warn!("member/{name} is damaged, and is ignored");
    }
    content
}

pub(crate) fn write(member: &Path, name: &str, content: &impl Wire) -> io::Result<()> {
    let mut bytes = vec![FORMAT];
    content.encode(&mut bytes);
    crc32c::crc32c(&bytes).encode(&mut bytes);
    replace(member, &member.join(name), &bytes)
}

fn unseal<T: Wire>(bytes: &[u8]) -> Option<T> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    let content =
        body.strip_prefix(&[FORMAT]).filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*crc))?;
    T::from_bytes(Bytes::copy_from_slice(content)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_is_counted_and_one_that_cannot_be_written_is_not_announced() {
        let member = tempfile::tempdir().unwrap();
        let count = || CountedStart::count(Some(member.path()), "n1").unwrap();
        let (first, second) = (count(), count());
        assert_eq!(second.own.history.latest().map(|it| (it.number, it.process)), Some((2, second.process)));
        assert_eq!((first.own.unclean_starts.len(), second.own.unclean_starts.len()), (0, 1));

        fs::create_dir(member.path().join("starts.new")).unwrap();
        assert_eq!(count().own.history, second.own.history);
        assert_eq!(last_name(member.path()).as_deref(), Some("n1"));
    }

    #[test]
    fn no_flipped_bit_is_taken_for_a_history() {
        let member = tempfile::tempdir().unwrap();
        let own = CountedStart::count(Some(member.path()), "n1").unwrap().own;
        let good = fs::read(member.path().join(OWN)).unwrap();
        assert_eq!(unseal(&good), Some(own));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(unseal::<OwnStarts>(&bad), None, "bit {bit}");
        }
    }
}
