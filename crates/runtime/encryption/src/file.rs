//! Files that are written once, encrypted or not, and read at any offset.
//!
//! ```text
//!   │ "ALTHENC1" │ key id, 8 │ file id, 16 │ sealed chunk │ … │ sealed chunk that is not full │
//! ```
//!
//! A chunk is bound to the header and to its number, and only the last one is shorter than the others. So chunks cannot be moved,
//! taken from another file, or cut off unnoticed.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;

use bytes::Bytes;
use types::sync::lock;

use crate::cipher::{Cipher, random_id};
use crate::keyring::{Key, KeyId, Keyring};

const MAGIC: &[u8; 8] = b"ALTHENC1";
const HEADER_LEN: usize = 32;
const CHUNK_LEN: usize = 16 << 10;
const SEALED_CHUNK_LEN: u64 = (CHUNK_LEN + Cipher::OVERHEAD) as u64;

/// Writes a file, which is complete only after [`finish`](FileWriter::finish).
#[derive(Debug)]
pub struct FileWriter<W> {
    out: W,
    /// `None`: the bytes are passed on as they are.
    cipher: Option<Cipher>,
    chunk: Vec<u8>,
    chunks_written: u64,
}

/// Reads what a [`FileWriter`] was given.
#[derive(Debug)]
pub struct FileReader {
    file: File,
    chunks: Option<Chunks>,
    size: u64,
    /// Where [`Read`] goes on.
    position: u64,
}

#[derive(Debug)]
struct Chunks {
    key: KeyId,
    cipher: Cipher,
    /// Of all chunks in the file.
    sealed_bytes: u64,
    /// The chunk that was read last, and its number.
    cached: Mutex<Option<(u64, Bytes)>>,
}

impl<W: Write> FileWriter<W> {
    /// Starts a file that is encrypted with the current one of `keys`, if there are any.
    ///
    /// # Errors
    /// `out` cannot be written; likewise below.
    pub fn new(mut out: W, keys: Option<&Keyring>) -> io::Result<FileWriter<W>> {
        let mut cipher = None;
        if let Some(key) = keys.map(Keyring::current) {
            let header = [&MAGIC[..], &key.id().0.to_be_bytes(), &random_id().to_le_bytes()].concat();
            out.write_all(&header)?;
            cipher = Some(Cipher::new(key, &header));
        }
        Ok(FileWriter { out, cipher, chunk: Vec::new(), chunks_written: 0 })
    }

    /// Appends to the file's contents.
    pub fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        if self.cipher.is_none() {
            return self.out.write_all(bytes);
        }
        while let Some((filling, rest)) = bytes.split_at_checked(CHUNK_LEN - self.chunk.len()) {
            self.chunk.extend_from_slice(filling);
            self.write_chunk()?;
            bytes = rest;
        }
        self.chunk.extend_from_slice(bytes);
        Ok(())
    }

    /// Writes the last chunk. It does not sync.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_chunk()
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        let Some(cipher) = &self.cipher else { return Ok(()) };
        self.out.write_all(&cipher.seal(&self.chunks_written.to_le_bytes(), &self.chunk))?;
        self.chunk.clear();
        self.chunks_written += 1;
        Ok(())
    }
}

impl FileReader {
    /// Opens a file, whether or not it is encrypted.
    ///
    /// # Errors
    /// It cannot be read, or is encrypted and cut short. If its key is not among `keys`, the error holds a [`KeyError`](crate::KeyError).
    pub fn open(path: &Path, keys: Option<&Keyring>) -> io::Result<FileReader> {
        let file = File::open(path)?;
        let file_size = file.metadata()?.len();
        let mut header = [0; HEADER_LEN];
        if file_size >= HEADER_LEN as u64 {
            file.read_exact_at(&mut header, 0)?;
        }
        let Some(id) = header.strip_prefix(MAGIC).and_then(<[u8]>::first_chunk) else {
            return Ok(FileReader { file, chunks: None, size: file_size, position: 0 });
        };
        let key = Key::find(keys, KeyId(u64::from_be_bytes(*id)), path).map_err(io::Error::other)?;
        let sealed_bytes = file_size - HEADER_LEN as u64;
        let chunks = Chunks {
            key: key.id(),
            cipher: Cipher::new(&key, &header),
            sealed_bytes,
            cached: Mutex::default(),
        };
        let last = sealed_bytes / SEALED_CHUNK_LEN;
        let size = last * CHUNK_LEN as u64 + chunks.read(&file, last)?.len() as u64;
        Ok(FileReader { file, chunks: Some(chunks), size, position: 0 })
    }

    /// The contents of a file.
    ///
    /// # Errors
    /// As for [`open`](FileReader::open), or it is encrypted and damaged.
    pub fn read_all(path: &Path, keys: Option<&Keyring>) -> io::Result<Vec<u8>> {
        let reader = FileReader::open(path, keys)?;
        let mut contents = vec![0; usize::try_from(reader.size).map_err(io::Error::other)?];
        reader.read_exact_at(&mut contents, 0)?;
        Ok(contents)
    }

    /// The key that it is encrypted with, if any.
    pub fn key(&self) -> Option<KeyId> {
        self.chunks.as_ref().map(|chunks| chunks.key)
    }

    /// Bytes of the contents.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Fills `buffer` with the contents from `offset` on.
    ///
    /// # Errors
    /// They end before, cannot be read, or are damaged.
    pub fn read_exact_at(&self, mut buffer: &mut [u8], mut offset: u64) -> io::Result<()> {
        let Some(chunks) = &self.chunks else { return self.file.read_exact_at(buffer, offset) };
        if offset.saturating_add(buffer.len() as u64) > self.size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        while !buffer.is_empty() {
            let chunk = chunks.read(&self.file, offset / CHUNK_LEN as u64)?;
            // Writing to a slice fills as much of it as it can, and leaves the rest.
            offset += buffer.write(&chunk[(offset % CHUNK_LEN as u64) as usize..])? as u64;
        }
        Ok(())
    }
}

impl Read for FileReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = (self.size - self.position).min(buffer.len() as u64) as usize;
        self.read_exact_at(&mut buffer[..len], self.position)?;
        self.position += len as u64;
        Ok(len)
    }
}

impl Chunks {
    fn read(&self, file: &File, number: u64) -> io::Result<Bytes> {
        let mut cached = lock(&self.cached);
        if let Some((_, chunk)) = cached.as_ref().filter(|(cached, _)| *cached == number) {
            return Ok(chunk.clone());
        }
        let start = number * SEALED_CHUNK_LEN;
        let mut sealed = vec![0; (self.sealed_bytes - start).min(SEALED_CHUNK_LEN) as usize];
        let offset = HEADER_LEN as u64 + start;
        file.read_exact_at(&mut sealed, offset)?;
        let chunk = self.cipher.open(&number.to_le_bytes(), sealed).map_err(|_| {
            let what = format!("it is damaged or truncated: the chunk at byte {offset} fails authentication");
            io::Error::new(io::ErrorKind::InvalidData, what)
        })?;
        *cached = Some((number, chunk.clone()));
        Ok(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyring::tests::keyring;

    fn written(contents: &[u8], keys: Option<&Keyring>) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = FileWriter::new(&mut bytes, keys).unwrap();
        contents.chunks(7000).for_each(|piece| writer.write_all(piece).unwrap());
        writer.finish().unwrap();
        bytes
    }

    fn read(bytes: &[u8], keys: Option<&Keyring>) -> io::Result<Vec<u8>> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(bytes).unwrap();
        let mut streamed = Vec::new();
        FileReader::open(file.path(), keys)?.read_to_end(&mut streamed)?;
        assert_eq!(FileReader::read_all(file.path(), keys)?, streamed);
        Ok(streamed)
    }

    #[test]
    fn contents_of_any_length_are_read_back_with_or_without_a_key() {
        let keys = keyring(&[1]);
        for len in [0, 1, CHUNK_LEN - 1, CHUNK_LEN, CHUNK_LEN + 1, 3 * CHUNK_LEN] {
            let contents: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            assert_eq!(written(&contents, None), contents);
            assert_eq!(read(&contents, Some(&keys)).unwrap(), contents);
            assert_eq!(read(&written(&contents, Some(&keys)), Some(&keyring(&[2, 1]))).unwrap(), contents);
        }
    }

    #[test]
    fn a_wrong_or_missing_key_is_not_called_damage() {
        let bytes = written(b"secret", Some(&keyring(&[1])));
        for keys in [None, Some(&keyring(&[2]))] {
            assert!(read(&bytes, keys).unwrap_err().downcast::<crate::KeyError>().is_ok());
        }
    }

    #[test]
    fn chunks_cannot_be_cut_off_moved_or_taken_from_another_file() {
        let keys = keyring(&[1]);
        let [bytes, other] = [(); 2].map(|()| written(&[7; 2 * CHUNK_LEN + 5], Some(&keys)));
        let [second, third] = [1, 2].map(|count| HEADER_LEN + count * SEALED_CHUNK_LEN as usize);
        let swapped =
            [&bytes[..HEADER_LEN], &bytes[second..third], &bytes[HEADER_LEN..second], &bytes[third..]]
                .concat();
        let spliced = [&bytes[..second], &other[second..]].concat();
        for bad in [&bytes[..HEADER_LEN], &bytes[..third], &bytes[..bytes.len() - 1], &swapped, &spliced] {
            assert_eq!(read(bad, Some(&keys)).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }
}
