//! The file that holds an [`Image`].
//!
//! It has a magic string, then blocks, then a 128-bit fingerprint of the blocks. A block is a Jute buffer. The first has the zxid and the
//! sessions, the others have whole nodes, and the last is empty.

use std::borrow::Borrow;
use std::hash::Hasher;

use bytes::{Bytes, BytesMut};
use types::Fingerprinter;

use super::image::{Image, ImageError, ImageNode, ImageSession};
use crate::protocol::{Decoder, Encode, Zxid};

const MAGIC: [u8; 16] = *b"althing znodes 1";

/// A block ends with the node that reaches this size.
const BLOCK_BYTES: usize = 256 << 10;

const LENGTH_BYTES: usize = 4;
const FINGERPRINT_BYTES: usize = 16;

/// Reads a file from its chunks, one block at a time. It yields the nodes, and then an error unless the file is whole.
#[derive(Debug)]
pub struct ImageReader<I> {
    /// As [`Image::zxid`].
    pub zxid: Zxid,
    /// As [`Image::sessions`].
    pub sessions: Vec<ImageSession>,
    blocks: Blocks<I>,
    /// What is left of the current block.
    block: Bytes,
}

#[derive(Debug)]
struct Blocks<I> {
    chunks: I,
    pending: BytesMut,
    /// `None` after the last block, or an error.
    fingerprint: Option<Fingerprinter>,
}

impl Image {
    /// Whether a file that starts with these bytes is meant to be an image.
    pub fn has_magic(start: &[u8]) -> bool {
        start.starts_with(&MAGIC)
    }

    /// The bytes of its file.
    pub fn to_file(&self) -> Vec<u8> {
        image_chunks(self.zxid, &self.sessions, self.nodes.iter()).flatten().collect()
    }

    /// Reads a file.
    ///
    /// # Errors
    /// It is something else, or is damaged.
    pub fn from_file(file: &[u8]) -> Result<Image, ImageError> {
        Image::verify_checksum(file.chunks(BLOCK_BYTES))?;
        let mut reader = ImageReader::open(file.chunks(BLOCK_BYTES))?;
        let nodes = reader.by_ref().collect::<Result<_, _>>()?;
        Ok(Image { zxid: reader.zxid, sessions: reader.sessions, nodes })
    }

    /// Checks that a file has the bytes that were written, without decoding them.
    ///
    /// # Errors
    /// It is something else, or is damaged.
    pub fn verify_checksum(chunks: impl Iterator<Item: AsRef<[u8]>>) -> Result<(), ImageError> {
        let mut blocks = Blocks::open(chunks)?;
        while blocks.next_block()?.is_some() {}
        Ok(())
    }
}

impl<I: Iterator<Item: AsRef<[u8]>>> ImageReader<I> {
    /// Reads up to the first node.
    ///
    /// # Errors
    /// The file is something else, or is damaged.
    pub fn open(chunks: I) -> Result<ImageReader<I>, ImageError> {
        let mut blocks = Blocks::open(chunks)?;
        let first = blocks.next_block()?.ok_or(ImageError::Unknown)?;
        let mut first = Decoder::new(&first);
        Ok(ImageReader {
            zxid: first.long()?,
            sessions: first.vector(ImageSession::decode)?,
            blocks,
            block: Bytes::new(),
        })
    }

    fn next_node(&mut self) -> Result<Option<ImageNode>, ImageError> {
        let rest = Some(std::mem::take(&mut self.block)).filter(|rest| !rest.is_empty());
        let Some(block) = rest.map_or_else(|| self.blocks.next_block(), |rest| Ok(Some(rest)))? else {
            return Ok(None);
        };
        let mut input = Decoder::new(&block);
        let node = ImageNode::decode(&mut input)?;
        self.block = block.slice_ref(input.rest());
        Ok(Some(node))
    }
}

impl<I: Iterator<Item: AsRef<[u8]>>> Iterator for ImageReader<I> {
    type Item = Result<ImageNode, ImageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_node().transpose()
    }
}

impl<I: Iterator<Item: AsRef<[u8]>>> Blocks<I> {
    fn open(chunks: I) -> Result<Blocks<I>, ImageError> {
        let mut blocks =
            Blocks { chunks, pending: BytesMut::new(), fingerprint: Some(Fingerprinter::default()) };
        if Image::has_magic(&blocks.take(MAGIC.len())) { Ok(blocks) } else { Err(ImageError::Unknown) }
    }

    fn next_block(&mut self) -> Result<Option<Bytes>, ImageError> {
        let Some(mut fingerprint) = self.fingerprint.take() else { return Ok(None) };
        let length = Decoder::new(self.fill(LENGTH_BYTES)).int()?;
        let buffer = self.take(LENGTH_BYTES + usize::try_from(length).unwrap_or(0));
        if let Some(block) = Decoder::new(&buffer).buffer()?.filter(|block| !block.is_empty()) {
            fingerprint.write(block);
            self.fingerprint = Some(fingerprint);
            return Ok(Some(buffer.slice_ref(block)));
        }
        let is_whole = *self.fill(FINGERPRINT_BYTES + 1) == fingerprint.finish128().to_be_bytes();
        if is_whole { Ok(None) } else { Err(ImageError::Checksum) }
    }

    /// The next `len` bytes, or all that are left.
    fn take(&mut self, len: usize) -> Bytes {
        let len = self.fill(len).len().min(len);
        self.pending.split_to(len).freeze()
    }

    /// The bytes ahead: at least `len`, unless the file ends before.
    fn fill(&mut self, len: usize) -> &[u8] {
        while self.pending.len() < len
            && let Some(chunk) = self.chunks.next()
        {
            self.pending.extend_from_slice(chunk.as_ref());
        }
        &self.pending
    }
}

/// The file of an image, a block at a time.
pub fn image_chunks<I: Iterator<Item: Borrow<ImageNode>>>(
    zxid: Zxid,
    sessions: &[ImageSession],
    mut nodes: I,
) -> impl Iterator<Item = Vec<u8>> + use<I> {
    let (mut start, mut block, mut fingerprint) =
        (MAGIC.to_vec(), Vec::new(), Some(Fingerprinter::default()));
    block.long(zxid);
    block.vector(sessions, |out, session| session.encode(out));
    std::iter::from_fn(move || {
        let mut chunk = std::mem::take(&mut start);
        chunk.buffer(Some(&block));
        if block.is_empty() {
            chunk.extend_from_slice(&fingerprint.take()?.finish128().to_be_bytes());
            return Some(chunk);
        }
        fingerprint.as_mut()?.write(&block);
        block.clear();
        while block.len() < BLOCK_BYTES
            && let Some(node) = nodes.next()
        {
            node.borrow().encode(&mut block);
        }
        Some(chunk)
    })
}
