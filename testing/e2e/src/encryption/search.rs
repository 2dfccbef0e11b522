//! Markers, and the search for them in files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// A marker counts as found if one piece of it is, so that neither a sector's boundary nor compression hides it. Random letters give a
/// compressor nothing to shorten, except a second copy of the marker, which leaves the first.
const PIECE_LEN: usize = 12;
const PIECES: usize = 3;

/// Random lower-case letters, and where they are written.
pub struct Marker {
    pub what: String,
    pub text: String,
}

/// The contents of the files below a directory.
#[derive(PartialEq, Eq)]
pub struct Files(BTreeMap<PathBuf, Vec<u8>>);

impl Marker {
    pub fn new(what: String) -> Marker {
        let letters = (0..PIECES * PIECE_LEN).map(|_| char::from(rand::random_range(b'a'..=b'z')));
        Marker { what, text: letters.collect() }
    }

    /// Also in base64, in which the registry stores values.
    fn is_in(&self, word: &str) -> bool {
        let mut pieces = (0..PIECES).map(|piece| &self.text[piece * PIECE_LEN..][..PIECE_LEN]);
        pieces.any(|piece| word.contains(piece) || word.contains(&STANDARD.encode(piece)))
    }
}

impl Files {
    /// Nobody may write there meanwhile.
    pub fn read(directory: &Path) -> anyhow::Result<Files> {
        let mut files = BTreeMap::new();
        for entry in
            fs::read_dir(directory).with_context(|| format!("cannot list {}", directory.display()))?
        {
            let path = entry?.path();
            if path.is_dir() {
                files.extend(Files::read(&path)?.0);
            } else {
                files.insert(path.clone(), fs::read(&path)?);
            }
        }
        Ok(Files(files))
    }

    /// Checks that no file holds any of the markers.
    pub fn hide(&self, markers: &[&Marker]) -> anyhow::Result<()> {
        for (path, bytes) in &self.0 {
            let found = found_in(bytes, markers);
            ensure!(found.is_empty(), "{} holds {found:?}", path.display());
        }
        Ok(())
    }

    /// Checks that the search finds each of the markers in a file whose path contains `part`.
    pub fn show(&self, part: &str, markers: &[&Marker]) -> anyhow::Result<()> {
        let files = self.0.iter().filter(|(path, _)| path.to_string_lossy().contains(part));
        let found: BTreeSet<_> = files.flat_map(|(_, bytes)| found_in(bytes, markers)).collect();
        let missed: Vec<_> =
            markers.iter().map(|marker| &marker.what[..]).filter(|what| !found.contains(what)).collect();
        ensure!(missed.is_empty(), "without encryption, the search misses {missed:?} in {part:?}");
        Ok(())
    }
}

fn found_in<'a>(bytes: &[u8], markers: &[&'a Marker]) -> Vec<&'a str> {
    // Most of a log is room for later batches.
    const ZEROS: [u8; 4096] = [0; 4096];
    let unused = bytes.rchunks_exact(ZEROS.len()).take_while(|chunk| *chunk == ZEROS).count() * ZEROS.len();
    let words = bytes[..bytes.len() - unused]
        .split(|byte| !(byte.is_ascii_alphanumeric() || b"+/".contains(byte)))
        .filter(|word| word.len() >= PIECE_LEN);
    let words: BTreeSet<_> = words.map(String::from_utf8_lossy).collect();
    let found = markers.iter().filter(|marker| words.iter().any(|word| marker.is_in(word)));
    found.map(|marker| &marker.what[..]).collect()
}
