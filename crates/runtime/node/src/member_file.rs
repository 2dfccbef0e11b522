//! `member/identity`: the member and cluster that a data directory belongs to.
//!
//! The flags of a later start may be out of date, so this file, the log and the state take precedence. Its bytes are specified in
//! `docs/internals/state-format.md`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use bytes::Bytes;
use consensus::Membership;
use consensus_dispatch::ProtocolNumber;
use state_machine::Version;
use transport::{split_version, with_version};
use types::sync::lock;
use types::{NodeId, Reader, Wire, WireError};

use crate::errors::StartError;

/// A member's identity, and how it entered the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MemberIdentity {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: NodeId,
    /// Which protocol the cluster runs.
    pub protocol: ProtocolNumber,
    /// What `--initial-cluster-token` was.
    pub token: String,
    /// Whether it bootstrapped the cluster, rather than joining it.
    pub is_initial_member: bool,
    /// It was removed, and must never take part again.
    pub is_removed: bool,
    /// For an initial member, the initial membership. For one that joined, the members to contact until its log has a membership.
    pub known: Membership,
}

const NAME: &str = "identity";
const MAGIC: [u8; 8] = *b"ALTHMEMB";
const FORMAT: u8 = 2;
/// The first format names no protocol, because Raft was the only one.
const FORMAT_WITHOUT_PROTOCOL: u8 = 1;

sim_hooks::process_local! {
    /// A removal and a raised version may be recorded at the same time; neither may undo the other.
    static WRITING: Mutex<()> = Mutex::new(());
}

impl MemberIdentity {
    /// Reads the identity in `directory`; `None` if none was ever written.
    ///
    /// # Errors
    /// [`StartError::Identity`] if there is one that cannot be read.
    pub(crate) fn read(directory: &Path) -> Result<Option<MemberIdentity>, StartError> {
        Ok(MemberIdentity::read_versioned(directory)?.map(|(identity, _)| identity))
    }

    /// As [`read`](MemberIdentity::read), with the cluster version that the member is bound to.
    pub(crate) fn read_versioned(directory: &Path) -> Result<Option<(MemberIdentity, Version)>, StartError> {
        let split = |stored: MemberIdentity| {
            let (protocol, version) = split_version(stored.protocol);
            Some((MemberIdentity { protocol, ..stored }, version))
        };
        let path = directory.join(NAME);
        let refused = |reason| StartError::Identity { path: path.display().to_string(), reason };
        match fs::read(&path) {
            Ok(bytes) => MemberIdentity::unseal(&bytes).map(split).map_err(refused),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(refused(error.to_string())),
        }
    }

    /// Writes the identity, durably and atomically. A stored cluster version is kept.
    ///
    /// # Errors
    /// [`StartError::Identity`] if that cannot be done.
    pub(crate) fn write(&self, directory: &Path) -> Result<(), StartError> {
        let _writing = lock(&WRITING);
        let stored = MemberIdentity::read_versioned(directory).ok().flatten();
        self.write_versioned(directory, stored.map_or(Version::UNBOUND, |(_, version)| version))
    }

    /// Durably binds the member in `directory` to a cluster version.
    pub(crate) fn raise_version(directory: &Path, version: Version) -> io::Result<()> {
        let _writing = lock(&WRITING);
        let identity = MemberIdentity::read(directory).map_err(io::Error::other)?;
        identity.ok_or(io::ErrorKind::NotFound)?.write_versioned(directory, version).map_err(io::Error::other)
    }

    fn write_versioned(&self, directory: &Path, version: Version) -> Result<(), StartError> {
        let path = directory.join(NAME);
        let stored = MemberIdentity { protocol: with_version(self.protocol, version), ..self.clone() };
        replace(directory, &path, &stored.seal()).map_err(|error| StartError::Identity {
            path: path.display().to_string(),
            reason: error.to_string(),
        })
    }

    fn seal(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        FORMAT.encode(&mut out);
        self.cluster.encode(&mut out);
        self.member.encode(&mut out);
        self.protocol.0.encode(&mut out);
        self.token.encode(&mut out);
        self.is_initial_member.encode(&mut out);
        self.is_removed.encode(&mut out);
        self.known.encode(&mut out);
        crc32c::crc32c(&out).encode(&mut out);
        out
    }

    fn unseal(bytes: &[u8]) -> Result<MemberIdentity, String> {
        let (body, crc) = bytes.split_last_chunk::<4>().ok_or("it is too short")?;
        let (found, computed) = (u32::from_le_bytes(*crc), crc32c::crc32c(body));
        if found != computed {
            return Err(format!("its checksum is {found:08x} where {computed:08x} was computed"));
        }
        MemberIdentity::decode(body).map_err(|error| error.to_string())
    }

    fn decode(body: &[u8]) -> Result<MemberIdentity, WireError> {
        let mut input = Reader::new(Bytes::copy_from_slice(body));
        if input.array()? != MAGIC {
            return Err(WireError::Tag { what: "identity", tag: 0 });
        }
        let format = u8::decode(&mut input)?;
        if !matches!(format, FORMAT | FORMAT_WITHOUT_PROTOCOL) {
            return Err(WireError::Tag { what: "format of the identity", tag: format });
        }
        let identity = MemberIdentity {
            cluster: u64::decode(&mut input)?,
            member: NodeId::decode(&mut input)?,
            protocol: match format {
                FORMAT_WITHOUT_PROTOCOL => ProtocolNumber::default(),
                _ => ProtocolNumber(u8::decode(&mut input)?),
            },
            token: String::decode(&mut input)?,
            is_initial_member: bool::decode(&mut input)?,
            is_removed: bool::decode(&mut input)?,
            known: Membership::decode(&mut input)?,
        };
        input.finish()?;
        Ok(identity)
    }
}

/// Replaces a file atomically and durably. Only its owner may read it.
pub(crate) fn replace(directory: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let beside: PathBuf = path.with_extension("new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&beside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&beside, path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_dispatch::ProtocolName;

    fn identity() -> MemberIdentity {
        MemberIdentity {
            cluster: 7,
            member: NodeId(9),
            protocol: ProtocolNumber(3),
            token: "t".to_owned(),
            is_initial_member: true,
            is_removed: false,
            known: Membership::of([NodeId(9)]),
        }
    }

    #[test]
    fn what_is_written_is_read_again_and_a_later_write_replaces_it() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(MemberIdentity::read(directory.path()).unwrap(), None);
        for identity in [identity(), MemberIdentity { is_removed: true, ..identity() }] {
            identity.write(directory.path()).unwrap();
            assert_eq!(MemberIdentity::read(directory.path()).unwrap(), Some(identity));
        }
    }

    #[test]
    fn no_flipped_bit_is_taken_for_an_identity() {
        let good = identity().seal();
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(MemberIdentity::unseal(&bad).is_err(), "bit {bit}");
        }
        assert!((0..good.len()).all(|len| MemberIdentity::unseal(&good[..len]).is_err()));
    }

    /// `docs/internals/state-format.md`.
    #[test]
    fn the_bytes_are_the_specified_ones() {
        assert_eq!(identity().seal(), specified(b"\x02", b"\x03"));
    }

    #[test]
    fn a_file_that_names_no_protocol_is_rafts() {
        let found = MemberIdentity::unseal(&specified(b"\x01", b"")).unwrap();
        assert_eq!(found, MemberIdentity { protocol: ProtocolName::Raft.number(), ..identity() });
    }

    fn specified(format: &[u8], protocol: &[u8]) -> Vec<u8> {
        let mut bytes = [b"ALTHMEMB", format].concat();
        bytes.extend([7u64, 9].iter().flat_map(|number| number.to_le_bytes()));
        bytes.extend(protocol);
        bytes.extend(b"\x01\0\0\0t\x01\0");
        bytes.extend(Membership::of([NodeId(9)]).to_bytes());
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }
}
