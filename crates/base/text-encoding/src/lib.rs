//! Turns the bytes of a file that somebody saved into text.
//!
//! Text is UTF-8 or UTF-16 (what Windows PowerShell's `>` writes), with or without a byte order mark. Other encodings
//! are refused rather than guessed.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Why bytes are not text.
#[derive(Debug, thiserror::Error)]
pub enum TextError {
    /// The bytes are not valid in their encoding.
    #[error("line {line} is not valid {encoding}: save it as UTF-8")]
    Malformed {
        /// The first bad line, from 1.
        line: usize,
        /// The encoding's name.
        encoding: &'static str,
    },
    /// The byte order mark is that of UTF-32.
    #[error("the UTF-32 encoding is not supported: save it as UTF-8")]
    Utf32,
}

/// Decodes UTF-8 or UTF-16, and removes the byte order mark. Line ends stay as they are.
///
/// # Errors
/// The bytes are neither UTF-8 nor UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let encoding = encoding_of(bytes)?;
    let mut decoder = encoding.new_decoder_with_bom_removal();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.unwrap_or_default());
    match decoder.decode_to_string_without_replacement(bytes, &mut text, true) {
        (DecoderResult::InputEmpty, _) => Ok(text),
        _ => Err(TextError::Malformed { line: line_count(&text), encoding: encoding.name() }),
    }
}

/// Like [`decode`], but bad bytes become U+FFFD. It is for formats whose comments may be in any encoding.
///
/// # Errors
/// The bytes are UTF-32.
pub fn decode_lossy(bytes: &[u8]) -> Result<String, TextError> {
    Ok(encoding_of(bytes)?.decode_with_bom_removal(bytes).0.into_owned())
}

/// Returns the encoding of the text that begins with `start`.
///
/// # Errors
/// It is UTF-32.
pub fn encoding_of(start: &[u8]) -> Result<&'static Encoding, TextError> {
    match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextError::Utf32),
        // Without a mark, UTF-16 shows in the zero bytes of its first two ASCII characters.
        [0xff, 0xfe, ..] | [1..0x80, 0, 1..0x80, 0, ..] => Ok(UTF_16LE),
        [0xfe, 0xff, ..] | [0, 1..0x80, 0, 1..0x80, ..] => Ok(UTF_16BE),
        _ => Ok(UTF_8),
    }
}

/// The number of the line on which `text` ends, from 1, for any kind of line end.
pub fn line_count(text: &str) -> usize {
    1 + text.matches(['\n', '\r']).count() - text.matches("\r\n").count()
}
