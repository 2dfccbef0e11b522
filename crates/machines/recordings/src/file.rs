//! The file of one machine's recordings: gzipped text, so that `zcat` shows it.
//!
//! ```text
//!   # NAME                                 begins a log, on an empty machine
//!   PAYLOAD <tab> DIGEST <tab> REPLIES     one entry, in hexadecimal; 32 bits of the state's digest after it; what clients saw
//! ```

use std::io::{self, Write};

use anyhow::{Context, bail};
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

pub fn decode(file: &[u8]) -> anyhow::Result<Vec<Recording>> {
    let mut recordings = Vec::new();
    for (number, line) in (1..).zip(io::read_to_string(flate2::read::GzDecoder::new(file))?.lines()) {
        if let Some(name) = line.strip_prefix("# ") {
            recordings.push(Recording { name: name.to_owned(), entries: Vec::new() });
            continue;
        }
        let Some(recording) = recordings.last_mut() else { bail!("the first line names no log") };
        recording.entries.push(decode_entry(line).with_context(|| format!("line {number} is no entry"))?);
    }
    Ok(recordings)
}

fn decode_entry(line: &str) -> Option<Recorded> {
    let (payload, rest) = line.split_once('\t')?;
    let (digest, replies) = rest.split_once('\t')?;
    let byte = |at: usize| u8::from_str_radix(payload.get(at..at + 2)?, 16).ok();
    Some(Recorded {
        payload: (0..payload.len()).step_by(2).map(byte).collect::<Option<_>>()?,
        digest: u32::from_str_radix(digest, 16).ok()?,
        replies: replies.to_owned(),
    })
}
