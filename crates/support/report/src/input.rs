//! Reads files and standard input the way editors and shells save them, up to a size limit.

use std::fs::File;
use std::io::{self, BufRead, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use encoding_rs_io::DecodeReaderBytesBuilder;
pub use text_encoding::line_count;

use crate::output::size;

/// Why input was refused. Messages leave it to the caller to name the file.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The operating system reported an error.
    #[error(transparent)]
    Read(#[from] io::Error),
    /// There is more input than the caller accepts.
    #[error("larger than the limit of {}", size(*bytes_max))]
    TooLarge {
        /// The limit.
        bytes_max: u64,
    },
    /// The bytes are not text.
    #[error(transparent)]
    Text(#[from] text_encoding::TextError),
}

/// Reads a text file. The result has no byte order mark, and its lines end in `\n` whether they ended in LF, CRLF or CR.
///
/// # Errors
/// The file cannot be read, is larger than `bytes_max`, or is neither UTF-8 nor UTF-16.
pub fn read_text_file(path: &Path, bytes_max: u64) -> Result<String, InputError> {
    let text = decode(&os::watched(path, |path| read_bytes(File::open(path)?, bytes_max))?)?;
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Reads to the end, but never more than one byte past the limit.
///
/// # Errors
/// Reading fails, or there are more than `bytes_max` bytes.
pub fn read_bytes(input: impl Read, bytes_max: u64) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::new();
    input.take(bytes_max.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max { Err(InputError::TooLarge { bytes_max }) } else { Ok(bytes) }
}

/// Decodes text and drops its byte order mark. Line ends stay as they are.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, InputError> {
    Ok(text_encoding::decode(bytes)?)
}

/// Converts a stream of any length to UTF-8 without a byte order mark. The caller still has to validate UTF-8.
///
/// # Errors
/// Reading fails, or the stream is UTF-32.
pub fn decode_stream(mut input: impl BufRead) -> Result<impl BufRead, InputError> {
    let encoding = Some(text_encoding::encoding_of(input.fill_buf()?)?).filter(|encoding| *encoding != UTF_8);
    let mut decoder = DecodeReaderBytesBuilder::new();
    Ok(io::BufReader::new(decoder.encoding(encoding).utf8_passthru(true).strip_bom(true).build(input)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name: größe 🗝\nsize: 1\n";

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for line_end in ["\n", "\r\n", "\r"] {
            for bytes in encodings(&TEXT.replace('\n', line_end)) {
                std::fs::write(file.path(), &bytes).unwrap();
                assert_eq!(read_text_file(file.path(), 100).unwrap(), TEXT, "{bytes:x?}");
            }
        }
    }

    #[test]
    fn streams_are_decoded_like_files() {
        for bytes in encodings(TEXT) {
            assert_eq!(io::read_to_string(decode_stream(&bytes[..]).unwrap()).unwrap(), TEXT, "{bytes:x?}");
        }
    }

    #[test]
    fn other_encodings_are_refused_with_the_line() {
        let refusal = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(refusal(b"a\r\nb\rgr\xf6\xdfe"), "line 3 is not valid UTF-8: save it as UTF-8");
        assert_eq!(refusal(b"\xff\xfea\0b"), "line 1 is not valid UTF-16LE: save it as UTF-8");
        assert!(refusal(b"\xff\xfe\0\0a\0\0\0").contains("UTF-32"));
    }

    #[test]
    fn endless_input_is_refused_at_the_limit() {
        assert_eq!(read_bytes(&[7; 2048][..], 2048).unwrap().len(), 2048);
        let refusal = read_bytes(io::repeat(7), 2048).unwrap_err();
        assert_eq!(refusal.to_string(), "larger than the limit of 2.0 KiB");
    }

    fn encodings(text: &str) -> Vec<Vec<u8>> {
        let all = |text: String| {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), text.as_bytes().to_vec()]
        };
        [text.to_owned(), format!("\u{feff}{text}")].into_iter().flat_map(all).collect()
    }
}
