//! Reads and writes snapshot files.
//!
//! ```text
//!   header, sessions, ACL table, nodes, "/", seal  [ trailer, seal ]…      seal = Adler-32 of all before it, "/"
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use bytes::Bytes;
use zookeeper_machine::protocol::{Decoder, Encode, permission};
use zookeeper_machine::{Acl, Image, ImageNode, Lifetime};

use super::compression::{decompress, has_magic};
use super::format::{Damage, FORMAT_VERSION, read_header};
use super::transaction::{CONTAINER_OWNER, TTL_OWNER};
use super::tree::{Node, Tree};

const MAGIC: &str = "ZKSN";
/// The string "/".
const SEAL_END: &[u8] = b"\0\0\0\x01/";
const SEAL_LEN: usize = size_of::<i64>() + SEAL_END.len();
/// A version and a hash.
const DIGEST_LEN: usize = size_of::<i32>() + size_of::<i64>();
const DIGEST_VERSION: i32 = 2;
/// Stands for the ACL that allows everything, which is not in the table.
const OPEN_ACL_KEY: i64 = -1;

/// ZooKeeper writes a snapshot while it applies transactions, so it may show some that are later than its name.
pub(super) struct Snapshot {
    pub tree: Tree,
    /// The latest transaction that it may show. The tree is consistent only once the log is replayed up to here.
    pub fuzzy_until: i64,
}

pub(super) fn is_snapshot(path: &Path) -> bool {
    const START_BYTES: u64 = 4096;
    let mut start = Vec::new();
    path.is_file()
        && File::open(path).and_then(|file| file.take(START_BYTES).read_to_end(&mut start)).is_ok()
        && has_magic(&start, MAGIC.as_bytes())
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
    // The trailer of 3.6 is a zxid with its digest. That of 3.9 is the last zxid alone, and comes last.
    if !reader.rest().is_empty() {
        fuzzy_until = fuzzy_until.max(reader.long()?);
    }
    if reader.array::<{ DIGEST_LEN + SEAL_LEN }>().is_ok()
        && let Ok(last_zxid) = reader.long()
    {
        fuzzy_until = fuzzy_until.max(last_zxid);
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

/// In the format of ZooKeeper 3.9, whose trailers older versions skip.
pub(super) fn write(image: &Image) -> Vec<u8> {
    let mut out = MAGIC.as_bytes().to_vec();
    out.int(FORMAT_VERSION);
    out.long(-1);
    out.vector(&image.sessions, |out, session| {
        out.long(session.id);
        out.int(session.timeout_ms.cast_signed());
    });
    let mut acl_keys = BTreeMap::new();
    for node in &image.nodes {
        let next = acl_keys.len() as i64 + 1;
        acl_keys.entry(&node.acl).or_insert(next);
    }
    out.vector(&acl_keys, |out, (acl, key)| {
        out.long(*key);
        Acl::encode_list(acl, out);
    });
    image.nodes.iter().for_each(|node| write_node(node, acl_keys[&node.acl], &mut out));
    out.string("/");
    seal(&mut out);
    // The zxid 0 says that there is no digest to compare.
    out.long(0);
    out.int(DIGEST_VERSION);
    out.long(0);
    seal(&mut out);
    out.long(image.zxid);
    seal(&mut out);
    out
}

fn write_node(node: &ImageNode, acl_key: i64, out: &mut Vec<u8>) {
    out.string(node.path.trim_end_matches('/'));
    out.buffer(node.data.as_deref());
    for long in [acl_key, node.czxid, node.mzxid, node.ctime, node.mtime] {
        out.long(long);
    }
    for int in [node.version, node.children_created, node.aversion] {
        out.int(int);
    }
    out.long(match node.lifetime {
        Lifetime::Persistent => 0,
        Lifetime::Ephemeral(session) => session,
        Lifetime::Container => CONTAINER_OWNER,
        Lifetime::Ttl(ttl_ms) => TTL_OWNER | ttl_ms,
    });
    out.long(node.pzxid);
}

fn seal(out: &mut Vec<u8>) {
    let checksum = adler2::adler32_slice(out);
    out.long(checksum.into());
    out.extend_from_slice(SEAL_END);
}
