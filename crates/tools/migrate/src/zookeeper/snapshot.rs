//! Reads a snapshot file.
//!
//! ```text
//!   header, sessions, ACL table, nodes, "/", seal  [ trailer, seal ]…      seal = Adler-32 of all before it, "/"
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use znodes::Acl;
use znodes::protocol::{Decoder, permission};

use super::compression::decompress;
use super::format::{Damage, read_header};
use super::tree::{Node, Tree};

const MAGIC: &str = "ZKSN";
/// The string "/".
const SEAL_END: &[u8] = b"\0\0\0\x01/";
const SEAL_LEN: usize = size_of::<i64>() + SEAL_END.len();
/// Stands for the ACL that allows everything, which is not in the table.
const OPEN_ACL_KEY: i64 = -1;

/// ZooKeeper writes a snapshot while it applies transactions, so it may show some that are later than its name.
pub(super) struct Snapshot {
    pub tree: Tree,
    /// The latest transaction that it may show. The tree is consistent only once the log is replayed up to here.
    pub fuzzy_until: i64,
}

pub(super) fn read(file: Vec<u8>) -> Result<Snapshot, Damage> {
    let contents = decompress(file)?;
    let mut reader = Decoder::new(&contents);
    read_header(&mut reader, MAGIC)?;
    verify_last_seal(&contents)?;

    let mut tree = Tree::default();
    tree.sessions.extend(reader.vector(|session| Ok((session.long()?, session.int()?)))?);
    let mut acls: BTreeMap<i64, Vec<Acl>> =
        reader.vector(|entry| Ok((entry.long()?, Acl::decode_list(entry)?)))?.into_iter().collect();
    acls.insert(OPEN_ACL_KEY, vec![Acl::anyone(permission::ALL)]);

    let mut fuzzy_until = 0;
    loop {
        let path = match reader.string()?.into_owned() {
            end if end == "/" => break,
            root if root.is_empty() => "/".to_owned(),
            path => path,
        };
        let node = read_node(&mut reader, &acls)?;
        fuzzy_until = fuzzy_until.max(node.mzxid).max(node.pzxid);
        tree.load(path, node)?;
    }
    reader.array::<SEAL_LEN>()?;
    // The trailers of 3.6 (a digest) and of 3.9 both start with the zxid that was applied last.
    if !reader.rest().is_empty() {
        fuzzy_until = fuzzy_until.max(reader.long()?);
    }
    Ok(Snapshot { tree, fuzzy_until })
}

/// The last seal covers the whole file, earlier seals included.
fn verify_last_seal(contents: &[u8]) -> Result<(), Damage> {
    let sealed = contents.strip_suffix(SEAL_END).and_then(<[u8]>::split_last_chunk);
    let (covered, checksum) = sealed.ok_or(Damage::Incomplete)?;
    match u64::from_be_bytes(*checksum) == u64::from(adler2::adler32_slice(covered)) {
        true => Ok(()),
        false => Err(Damage::Checksum),
    }
}

fn read_node(reader: &mut Decoder<'_>, acls: &BTreeMap<i64, Vec<Acl>>) -> Result<Node, Damage> {
    Ok(Node {
        data: reader.buffer()?.map(Bytes::copy_from_slice),
        acl: acls.get(&reader.long()?).cloned(),
        czxid: reader.long()?,
        mzxid: reader.long()?,
        ctime: reader.long()?,
        mtime: reader.long()?,
        version: reader.int()?,
        children_created: reader.int()?,
        aversion: reader.int()?,
        owner: reader.long()?,
        pzxid: reader.long()?,
    })
}
