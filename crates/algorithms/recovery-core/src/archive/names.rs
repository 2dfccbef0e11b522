//! The names of writers, and of the files in a timeline.
//!
//! ```text
//!   index/WRITER     log/NUMBER-WRITER     merged/FIRST.LAST-WRITER     base/GROUP.TIME-WRITER
//! ```

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The files of one timeline, each with its size.
pub type Listing = BTreeMap<FileName, u64>;

/// One leader's time as the writer of a timeline. Later writers compare greater.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WriterId(String);

/// A file with cuts and entries: one segment, or several that were merged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Piece {
    /// The number of its first segment.
    pub first: u64,
    /// The number of its last segment.
    pub last: u64,
    /// Who stored the file.
    pub writer: WriterId,
}

/// A file of a timeline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileName {
    /// The index of one writer.
    Index(WriterId),
    /// Cuts and entries.
    Log(Piece),
    /// A checkpoint, or a copy of a keyspace without a log.
    Base(String),
}

impl WriterId {
    /// The writer that takes over from `previous`.
    pub fn after(previous: Option<&WriterId>, random: u32) -> WriterId {
        let generation = previous.and_then(|writer| generation(&writer.0)).unwrap_or(0).saturating_add(1);
        WriterId(format!("{generation:010}.{random:08x}"))
    }

    /// `None` unless [`WriterId::after`] could have made `text`.
    pub fn parse(text: &str) -> Option<WriterId> {
        generation(text).map(|_| WriterId(text.to_owned()))
    }
}

fn generation(writer: &str) -> Option<u32> {
    let (number, random) = writer.split_once('.')?;
    (number.len() == 10 && random.len() == 8).then(|| number.parse().ok())?
}

impl fmt::Display for WriterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Piece {
    /// The file of one segment.
    pub fn segment(number: u64, writer: WriterId) -> Piece {
        Piece { first: number, last: number, writer }
    }

    /// Its file.
    pub fn file(&self) -> FileName {
        FileName::Log(self.clone())
    }
}

impl FileName {
    /// Reads a file's name, which also tells its directory. `None` if no writer has made it.
    pub fn parse(name: &str) -> Option<FileName> {
        let Some((start, writer)) = name.rsplit_once('-') else {
            return WriterId::parse(name).map(FileName::Index);
        };
        let writer = WriterId::parse(writer)?;
        let (first, last) = start.split_once('.').unwrap_or((start, start));
        let piece = FileName::Log(Piece { first: first.parse().ok()?, last: last.parse().ok()?, writer });
        // The second number in a base's name is a time, which has more than twelve digits.
        match piece.name() == name && last.len() == 12 {
            true => Some(piece),
            false => start.contains('.').then(|| FileName::Base(name.to_owned())),
        }
    }

    /// The directory of the timeline that holds it.
    pub fn directory(&self) -> &'static str {
        match self {
            FileName::Index(_) => "index",
            FileName::Log(piece) if piece.first == piece.last => "log",
            FileName::Log(_) => "merged",
            FileName::Base(_) => "base",
        }
    }

    /// Its name in that directory.
    pub fn name(&self) -> String {
        match self {
            FileName::Index(writer) => writer.to_string(),
            FileName::Log(Piece { first, last, writer }) if first == last => format!("{first:012}-{writer}"),
            FileName::Log(Piece { first, last, writer }) => format!("{first:012}.{last:012}-{writer}"),
            FileName::Base(name) => name.clone(),
        }
    }

    /// Who stored it.
    pub fn writer(&self) -> Option<WriterId> {
        match self {
            FileName::Index(writer) | FileName::Log(Piece { writer, .. }) => Some(writer.clone()),
            FileName::Base(name) => WriterId::parse(name.rsplit_once('-')?.1),
        }
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.directory(), self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_writers_are_greater() {
        let first = WriterId::after(None, u32::MAX);
        assert_eq!(first.to_string(), "0000000001.ffffffff");
        assert!(WriterId::after(Some(&first), 0) > first);
    }

    #[test]
    fn only_names_that_a_writer_makes_are_files() {
        for (directory, name, is_file) in [
            ("index", "0000000002.0000abcd", true),
            ("log", "000000000007-0000000002.0000abcd", true),
            ("merged", "000000000016.000000000031-0000000002.0000abcd", true),
            ("base", "3.1700000000000-0000000002.0000abcd", true),
            ("index", "notes.txt", false),
            ("log", "7-0000000002.0000abcd", false),
            ("log", "000000000007-0000000002.0000abcd#1", false),
            ("base", "123456789012.1700000000000-0000000002.0000abcd", true),
        ] {
            let printed = FileName::parse(name).map(|file| file.to_string());
            assert_eq!(printed, is_file.then(|| format!("{directory}/{name}")), "{directory}/{name}");
        }
    }
}
