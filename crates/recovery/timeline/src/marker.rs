//! The file that tells a destination from an empty mount point. It holds a random id, which the clusters that archive there remember.

use destination::{Destination, DestinationError};

/// Its name, at the top of the destination.
pub const FILE: &str = "althing-destination";

const BYTES_MAX: u64 = 256;

/// The destination's id; `None` if it has none.
///
/// # Errors
/// The store refuses or does not answer; likewise below.
pub async fn read(destination: &Destination) -> Result<Option<String>, DestinationError> {
    match destination.read("", FILE, 0..BYTES_MAX).await {
        Ok(bytes) => Ok(parse(&bytes)),
        Err(error) if error.is_damage() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Gives the destination this id, or a new one, unless the directory of `timeline` is missing. Returns the id.
pub async fn write(
    destination: &Destination,
    timeline: &str,
    id: Option<String>,
) -> Result<String, DestinationError> {
    let id = id.unwrap_or_else(|| format!("{:016x}", encryption::random_id()));
    destination.put_beside(timeline, FILE, format!("{id}\n").into()).await.map(|()| id)
}

/// Operators may write the file by hand. Dropping all but the digits drops any line end and byte order mark, and reads UTF-16 too.
fn parse(bytes: &[u8]) -> Option<String> {
    let id: String =
        bytes.iter().filter(|byte| byte.is_ascii_hexdigit()).map(|byte| char::from(*byte)).collect();
    (!id.is_empty()).then(|| id.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_read_as_any_editor_saves_it() {
        for bytes in [&b"1f\n"[..], b"1F", b"\xef\xbb\xbf1f\r\n", b"\xff\xfe1\0f\0\r\0\n\0", b" \"1f\" \n"] {
            assert_eq!(parse(bytes).as_deref(), Some("1f"), "{bytes:?}");
        }
        assert_eq!(parse(b"\n"), None);
    }
}
