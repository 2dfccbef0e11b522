//! The formats of `zookeeper.snapshot.compression.method`.

use std::io::Read;

use flate2::read::MultiGzDecoder;
use zookeeper_machine::protocol::Decoder;

use super::format::Damage;

/// Starts a stream of snappy-java, which is not Snappy's standard framing. Two version numbers follow.
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const SNAPPY_HEADER_LEN: usize = 16;
/// More than Snappy can achieve: a block that claims it is damaged, and gets no memory.
const SNAPPY_RATIO_MAX: usize = 32;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Returns the contents of a snapshot file, whose first bytes tell the format.
pub(super) fn decompress(file: Vec<u8>) -> Result<Vec<u8>, Damage> {
    if file.starts_with(GZIP_MAGIC) {
        let mut contents = Vec::new();
        MultiGzDecoder::new(&file[..]).read_to_end(&mut contents).map_err(undecodable)?;
        Ok(contents)
    } else if file.starts_with(SNAPPY_MAGIC) {
        snappy_blocks(Decoder::new(&file))
    } else {
        Ok(file)
    }
}

/// Whether the contents of a file that starts with `start` begin with `magic`. Only ZooKeeper's files come in snappy-java's framing.
pub(super) fn has_magic(start: &[u8], magic: &[u8]) -> bool {
    let mut unzipped = vec![0; magic.len()];
    start.starts_with(magic)
        || start.starts_with(SNAPPY_MAGIC)
        || (MultiGzDecoder::new(start).read_exact(&mut unzipped).is_ok() && unzipped == magic)
}

fn snappy_blocks(mut file: Decoder<'_>) -> Result<Vec<u8>, Damage> {
    file.array::<SNAPPY_HEADER_LEN>()?;
    let mut contents = Vec::new();
    while !file.rest().is_empty() {
        let block = file.buffer()?.unwrap_or_default();
        if snap::raw::decompress_len(block).map_err(undecodable)? > block.len() * SNAPPY_RATIO_MAX {
            return Err(undecodable("a block has an impossible length"));
        }
        contents.extend(snap::raw::Decoder::new().decompress_vec(block).map_err(undecodable)?);
    }
    Ok(contents)
}

fn undecodable(error: impl ToString) -> Damage {
    Damage::Compression(error.to_string())
}
