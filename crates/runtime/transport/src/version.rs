//! The version that a member is bound to, and how peers learn it.
//!
//! The version travels in the high four bits of the protocol byte, in greetings and in the identity file. A member binds itself to
//! [`Version::OLDEST_SERVED`] when it starts, and to a later version only after every member has said that it supports it. Older programs
//! read a raised byte as an unknown protocol, and refuse it.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use consensus_dispatch::ProtocolNumber;
use state_machine::{Feature, Version};
use types::sync::lock;

/// The protocol byte of a member that is bound to `version`.
pub fn with_version(protocol: ProtocolNumber, version: Version) -> ProtocolNumber {
    ProtocolNumber(protocol.0 | version.0 << 4)
}

/// The protocol and version in a protocol byte. A byte of an unsupported version stays whole, so it names no known protocol.
pub fn split_version(byte: ProtocolNumber) -> (ProtocolNumber, Version) {
    match Version(byte.0 >> 4) {
        version if version <= Version::SUPPORTED => (ProtocolNumber(byte.0 & 0x0f), version),
        _ => (byte, Version::UNBOUND),
    }
}

/// Makes a raised version durable.
type Persist = Box<dyn Fn(Version) -> io::Result<()> + Send>;

/// The version that this member is bound to, and those of its replicas. The former only rises, and is durable before it shows.
#[derive(Default)]
pub struct MemberVersion {
    bound: AtomicU8,
    persist: Mutex<Option<Persist>>,
    is_founder: AtomicBool,
    withholds_old_groups: AtomicBool,
    replicas: Mutex<BTreeMap<u64, Version>>,
}

/// What a member tells a peer about its versions, in a second frame after the list of members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionReport {
    /// Whether it is an initial member, and this release created its data directory. Release 0.8.0 says so only in that first process.
    pub is_founder: bool,
    /// Its running replicas.
    pub replicas: Vec<ReplicaVersion>,
}

/// The version of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaVersion {
    /// The cluster id of its group.
    pub cluster: u64,
    /// The active version in its last checkpoint. A restart replays no entry of an older version.
    pub version: Version,
}

types::wire_fields! {
    VersionReport { is_founder, replicas }
    ReplicaVersion { cluster, version }
}

impl MemberVersion {
    /// Starts from the `stored` version, and stores later ones through `persist`.
    pub fn open(&self, stored: Version, persist: impl Fn(Version) -> io::Result<()> + Send + 'static) {
        *lock(&self.persist) = Some(Box::new(persist));
        self.bound.store(stored.0, Ordering::Release);
    }

    /// The version that this member is bound to.
    pub fn get(&self) -> Version {
        Version(self.bound.load(Ordering::Acquire))
    }

    /// Whether every member understands `feature`. Once true it stays true, across restarts too. Members learn it at different times, so
    /// a receiver must accept the new form while this is still false. What a group's log entry does depends on that group's version instead.
    pub fn has(&self, feature: Feature) -> bool {
        self.get().has(feature)
    }

    /// Binds this member to `version`, unless it is there already. May wait for the disk.
    ///
    /// # Errors
    /// The version could not be stored, and has not changed.
    pub fn raise(&self, version: Version) -> io::Result<()> {
        let persist = lock(&self.persist);
        if version > self.get() {
            persist.as_ref().map_or(Ok(()), |persist| persist(version))?;
            self.bound.store(version.0, Ordering::Release);
            tracing::info!(%version, "this member is bound to a cluster version: programs that lack it can no longer run it");
        }
        Ok(())
    }

    /// Sets [`VersionReport::is_founder`].
    pub fn set_founder(&self) {
        self.is_founder.store(true, Ordering::Relaxed);
    }

    /// From now on no replica of this member serves clients below [`Version::OLDEST_SERVED`]. The caller must raise their groups.
    pub fn withhold_old_groups(&self) {
        self.withholds_old_groups.store(true, Ordering::Release);
    }

    /// Whether a replica whose group is at `version` must not serve clients yet.
    #[inline]
    pub fn withholds(&self, version: Version) -> bool {
        version < Version::OLDEST_SERVED && self.withholds_old_groups.load(Ordering::Acquire)
    }

    /// Records the version in the last checkpoint of this member's replica of the group `cluster`; `None` once the replica has stopped.
    pub fn set_replica(&self, cluster: u64, version: Option<Version>) {
        match version {
            Some(version) => lock(&self.replicas).insert(cluster, version),
            None => lock(&self.replicas).remove(&cluster),
        };
    }

    /// What this member tells its peers.
    pub fn report(&self) -> VersionReport {
        let replicas = lock(&self.replicas);
        VersionReport {
            is_founder: self.is_founder.load(Ordering::Relaxed),
            replicas: replicas
                .iter()
                .map(|(&cluster, &version)| ReplicaVersion { cluster, version })
                .collect(),
        }
    }
}

impl fmt::Debug for MemberVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MemberVersion").field(&self.get()).finish()
    }
}

#[cfg(test)]
mod tests {
    use consensus_dispatch::ProtocolName;

    use super::*;

    #[test]
    fn a_raised_byte_names_no_protocol_until_it_is_split() {
        for protocol in ProtocolName::ALL.iter().map(|protocol| protocol.number()) {
            assert_eq!(with_version(protocol, Version::UNBOUND), protocol);
            for version in (1..=Version::SUPPORTED.0).map(Version) {
                assert_eq!(with_version(protocol, version).name(), None);
                assert_eq!(split_version(with_version(protocol, version)), (protocol, version));
            }
            let unsupported = with_version(protocol, Version(Version::SUPPORTED.0 + 1));
            assert_eq!(split_version(unsupported).0.name(), None);
        }
    }

    #[test]
    fn a_version_that_cannot_be_stored_does_not_show() {
        let version = MemberVersion::default();
        version.open(Version::BASE, |_| Err(io::ErrorKind::StorageFull.into()));
        assert!(version.raise(Version::SUPPORTED).is_err());
        assert_eq!(version.get(), Version::BASE);
    }
}
