//! A queue of bytes between a fast side and a slow one: in memory at first, then in a file without a name.
//!
//! Workers write and read the file themselves, as nginx's do. It lives in the page cache unless memory is short.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use crate::memory::{Pool, guarded};

const MEMORY_BYTES_MAX: usize = 256 << 10;
/// Of all spools and request bodies together, so that many slow clients fill the disk and not the memory.
const SHARED_MEMORY_BYTES_MAX: usize = 16 << 20;
/// A piece keeps its connection's read buffer alive, so few are kept however small they are.
const PIECES_MAX: usize = 32;
const READ_BYTES_MAX: u64 = 64 << 10;
/// One body takes at most this share of the space.
const SHARE_DIVISOR: u64 = 4;

/// The memory and disk space of all spools of a gateway.
#[derive(Debug)]
pub(crate) struct SpoolSpace {
    directory: PathBuf,
    bytes_max: u64,
    pub(crate) used: AtomicU64,
    pub(crate) memory: Arc<Pool>,
    /// Whether the latest write failed, so that a full disk is logged once.
    has_failed: AtomicBool,
}

/// Its bytes are, in this order, in `memory`, in the file and in `overflow`.
#[derive(Debug)]
pub(crate) struct Spool {
    space: Arc<SpoolSpace>,
    memory: VecDeque<Bytes>,
    memory_bytes: usize,
    file: Option<File>,
    read: u64,
    written: u64,
    /// The piece for which there was no room.
    overflow: Option<Bytes>,
}

impl SpoolSpace {
    pub(crate) fn new(directory: PathBuf, bytes_max: u64) -> SpoolSpace {
        SpoolSpace {
            directory,
            bytes_max,
            used: AtomicU64::new(0),
            memory: Pool::new(SHARED_MEMORY_BYTES_MAX),
            has_failed: AtomicBool::new(false),
        }
    }
}

fn reserve(used: &AtomicU64, bytes: u64, bytes_max: u64) -> bool {
    used.try_update(Relaxed, Relaxed, |used| Some(used + bytes).filter(|sum| *sum <= bytes_max)).is_ok()
}

/// The next piece between two positions.
fn read(file: &File, start: u64, end: u64) -> io::Result<Bytes> {
    let mut data = vec![0; (end - start).min(READ_BYTES_MAX) as usize];
    file.read_exact_at(&mut data, start).map(|()| data.into())
}

impl Spool {
    pub(crate) fn new(space: Arc<SpoolSpace>) -> Spool {
        Spool {
            space,
            memory: VecDeque::new(),
            memory_bytes: 0,
            file: None,
            read: 0,
            written: 0,
            overflow: None,
        }
    }

    /// Whether it takes another piece. Once it does not, it has to be emptied.
    pub(crate) fn has_room(&self) -> bool {
        self.overflow.is_none()
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.memory_bytes + self.overflow.as_ref().map_or(0, Bytes::len)) as u64 + self.written - self.read
    }

    pub(crate) fn push(&mut self, data: Bytes) {
        assert!(self.has_room(), "a full spool was given more");
        if self.written == 0
            && self.memory.len() < PIECES_MAX
            && self.memory_bytes + data.len() <= MEMORY_BYTES_MAX
            && let Some(reservation) = self.space.memory.try_reserve(data.len())
        {
            self.memory_bytes += data.len();
            self.memory.push_back(guarded(data, reservation));
        } else if !self.spill(&data) {
            self.overflow = Some(data);
        }
    }

    /// `None` if it is empty.
    pub(crate) fn pop(&mut self) -> Option<io::Result<Bytes>> {
        if let Some(data) = self.memory.pop_front() {
            self.memory_bytes -= data.len();
            return Some(Ok(data));
        }
        let Some(file) = self.file.as_ref().filter(|_| self.read < self.written) else {
            return self.overflow.take().map(Ok);
        };
        let result = read(file, self.read, self.written);
        self.read = self.written.min(self.read + READ_BYTES_MAX);
        if self.read == self.written {
            self.release();
        }
        Some(result)
    }

    /// The piece that begins `offset` bytes into the queue, which stays as it is. `None` at the end.
    pub(crate) fn peek(&self, mut offset: u64) -> Option<io::Result<Bytes>> {
        for data in &self.memory {
            match offset.checked_sub(data.len() as u64) {
                Some(rest) => offset = rest,
                None => return Some(Ok(data.slice(offset as usize..))),
            }
        }
        let position = self.read + offset;
        match self.file.as_ref().filter(|_| position < self.written) {
            Some(file) => Some(read(file, position, self.written)),
            None => self.overflow.clone().filter(|data| position == self.written && !data.is_empty()).map(Ok),
        }
    }

    fn spill(&mut self, data: &[u8]) -> bool {
        let bytes = data.len() as u64;
        if self.written + bytes > self.space.bytes_max / SHARE_DIVISOR
            || !reserve(&self.space.used, bytes, self.space.bytes_max)
        {
            return false;
        }
        let result = self.write(data);
        let had_failed = self.space.has_failed.swap(result.is_err(), Relaxed);
        if let Err(error) = &result {
            self.space.used.fetch_sub(bytes, Relaxed);
            if !had_failed {
                let directory = self.space.directory.display();
                tracing::warn!(%directory, %error, "cannot buffer a body on disk: streaming it instead");
            }
        }
        result.is_ok()
    }

    fn write(&mut self, data: &[u8]) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                budget::descriptors::admit_outbound().map_err(io::Error::other)?;
                tempfile::tempfile_in(&self.space.directory)?
            }
        };
        self.file.insert(file).write_all_at(data, self.written)?;
        self.written += data.len() as u64;
        Ok(())
    }

    fn release(&mut self) {
        self.space.used.fetch_sub(self.written, Relaxed);
        (self.file, self.read, self.written) = (None, 0, 0);
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    #[test]
    fn many_spools_share_a_bounded_memory() {
        let directory = tempfile::tempdir().unwrap();
        let space = Arc::new(SpoolSpace::new(directory.path().into(), 1 << 30));
        let piece = Bytes::from(vec![1; MEMORY_BYTES_MAX]);
        let mut spools: Vec<_> = (0..70).map(|_| Spool::new(space.clone())).collect();
        spools.iter_mut().for_each(|spool| spool.push(piece.clone()));
        let usage = || [space.memory.used_bytes(), space.used.load(Relaxed) as usize];
        assert_eq!(usage(), [SHARED_MEMORY_BYTES_MAX, 6 * MEMORY_BYTES_MAX]);
        assert_eq!(spools[0].pop().unwrap().unwrap(), piece);
        drop(spools);
        assert_eq!(usage(), [0, 0]);
    }

    #[test]
    fn bytes_keep_their_order_and_stay_within_the_space() {
        let directory = tempfile::tempdir().unwrap();
        for (seed, path) in
            (0..6).zip([directory.path().into(), directory.path().join("missing")].into_iter().cycle())
        {
            let (space, mut rng) = (Arc::new(SpoolSpace::new(path, 2 << 20)), Rng::new(seed));
            let (mut spool, mut pushed, mut popped) = (Spool::new(space.clone()), Vec::new(), Vec::new());
            for step in 0..300u32 {
                if spool.has_room() && rng.chance_ppm(800_000) {
                    let piece = step.to_le_bytes().repeat(rng.below(15_000) as usize);
                    pushed.extend_from_slice(&piece);
                    spool.push(piece.into());
                } else if let Some(piece) = spool.pop() {
                    popped.extend_from_slice(&piece.unwrap());
                }
                assert!(space.used.load(Relaxed) <= 512 << 10);
                assert_eq!(spool.bytes() as usize, pushed.len() - popped.len());
            }
            let mut rest = Vec::new();
            while let Some(piece) = spool.peek(rest.len() as u64) {
                rest.extend_from_slice(&piece.unwrap());
            }
            assert!(rest == pushed[popped.len()..], "seed {seed}");
            assert!(pushed.starts_with(&popped) && popped.len() > 1 << 20, "seed {seed}");
            drop(spool);
            assert_eq!(space.used.load(Relaxed), 0);
        }
    }
}
