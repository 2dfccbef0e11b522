//! The file of one machine's recordings: gzipped text, so that `zcat` shows it.
//!
//! ```text
//!   # NAME                                 begins a log, on an empty machine
//!   PAYLOAD <tab> DIGEST <tab> REPLIES     one entry, in hexadecimal; 32 bits of the state's digest after it; what clients saw
//! ```

use std::io::{self, Write};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;

/// A log, and what each of its entries did.
#[derive(Debug)]
pub struct Recording {
    pub name: String,
    pub entries: Vec<Recorded>,
}

/// One entry.
#[derive(Debug)]
pub struct Recorded {
    pub payload: Bytes,
    pub digest: u32,
    /// One line of printable ASCII.
    pub replies: String,
}

pub fn encode(recordings: &[Recording]) -> io::Result<Vec<u8>> {
    let mut text = String::new();
    for Recording { name, entries } in recordings {
        text += &format!("# {name}\n");
        for Recorded { payload, digest, replies } in entries {
            text += &format!("{payload:x}\t{digest:08x}\t{replies}\n");
        }
    }
    let mut file = GzEncoder::new(Vec::new(), Compression::best());
    file.write_all(text.as_bytes())?;
    file.finish()
}

#[cfg(test)]
pub fn decode(file: &[u8]) -> Vec<Recording> {
    let mut recordings = Vec::new();
    for line in io::read_to_string(flate2::read::GzDecoder::new(file)).unwrap().lines() {
        if let Some(name) = line.strip_prefix("# ") {
            recordings.push(Recording { name: name.to_owned(), entries: Vec::new() });
            continue;
        }
        let [payload, digest, replies] = line.splitn(3, '\t').collect::<Vec<_>>().try_into().unwrap();
        let byte = |at| u8::from_str_radix(&payload[at..at + 2], 16).unwrap();
        recordings.last_mut().unwrap().entries.push(Recorded {
            payload: (0..payload.len()).step_by(2).map(byte).collect(),
            digest: u32::from_str_radix(digest, 16).unwrap(),
            replies: replies.to_owned(),
        });
    }
    recordings
}
