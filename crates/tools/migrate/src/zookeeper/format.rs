//! What snapshots and logs share: their header, and the ways in which they can be damaged.

use zookeeper_machine::protocol::{Decoder, Malformed};

/// The version of both file formats since ZooKeeper 3.0.
pub(super) const FORMAT_VERSION: i32 = 2;

/// What is wrong with a file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Damage {
    #[error("it does not start with {0:?}")]
    Magic(&'static str),
    #[error("its format has version {0}, not {FORMAT_VERSION}")]
    Version(i32),
    #[error("it is incomplete")]
    Incomplete,
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("its checksum does not match")]
    Checksum,
    #[error("it cannot be decompressed: {0}")]
    Compression(String),
    #[error("the node {0:?} has no parent")]
    NoParent(String),
    #[error("it has the unknown transaction type {0}")]
    TransactionType(i32),
    #[error("its first transaction has the zxid {0:#x}, which is not the one in its name")]
    Misnamed(i64),
    #[error("the record at byte {offset} is invalid: {damage}")]
    Record { offset: usize, damage: Box<Damage> },
}

/// Reads the magic, the version and the unused database id.
pub(super) fn read_header(file: &mut Decoder<'_>, magic: &'static str) -> Result<(), Damage> {
    if file.array::<4>()? != magic.as_bytes() {
        return Err(Damage::Magic(magic));
    }
    match (file.int()?, file.long()?) {
        (FORMAT_VERSION, _) => Ok(()),
        (version, _) => Err(Damage::Version(version)),
    }
}
