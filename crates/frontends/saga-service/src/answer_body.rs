//! Reads the body of a branch's answer in bounded memory. A word that decides the outcome counts wherever it stands, as in dtm.

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};

/// Asks for another call later.
pub(crate) const ONGOING: &str = "ONGOING";
/// Refuses the call.
pub(crate) const FAILURE: &str = "FAILURE";

/// So much of a body's start is kept as it is. That is ample for the excerpt in a saga's record.
const START_BYTES: usize = 64 << 10;

/// So much of a word can stand before a cut, with its rest behind it. Both words are equally long.
const OVERLAP_BYTES: usize = FAILURE.len() - 1;

/// Returns the start of `body`, and after that at least the deciding words that the rest has.
pub(crate) async fn read<E>(mut body: impl Stream<Item = Result<Bytes, E>> + Unpin) -> Result<Bytes, E> {
    let mut text = Vec::new();
    while let Some(chunk) = body.try_next().await? {
        text.extend_from_slice(&chunk);
        if text.len() > 2 * START_BYTES {
            shorten(&mut text);
        }
    }
    Ok(text.into())
}

/// Replaces the middle of `text` by its deciding words. Spaces keep the parts from forming a word that was not there.
fn shorten(text: &mut Vec<u8>) {
    let rest = text[START_BYTES - OVERLAP_BYTES..].to_vec();
    text.truncate(START_BYTES);
    text.push(b' ');
    for word in [ONGOING, FAILURE] {
        if rest.windows(word.len()).any(|window| window == word.as_bytes()) {
            text.extend_from_slice(word.as_bytes());
            text.push(b' ');
        }
    }
    text.extend_from_slice(&rest[rest.len() - OVERLAP_BYTES..]);
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::{FutureExt, stream};

    use super::*;

    #[test]
    fn a_word_is_found_wherever_it_stands_in_a_long_body() {
        // The first cut then comes after three chunks.
        const CHUNK_BYTES: usize = START_BYTES - 100;
        let places = [START_BYTES, 3 * CHUNK_BYTES, 5 * START_BYTES].map(|cut| cut - FAILURE.len()..=cut);
        for place in places.into_iter().flatten() {
            let mut body = vec![b'x'; 6 * START_BYTES];
            body.splice(place..place, FAILURE.bytes());
            let chunks = body.chunks(CHUNK_BYTES).map(|it| Ok::<_, Infallible>(Bytes::copy_from_slice(it)));

            let kept = read(stream::iter(chunks)).now_or_never().unwrap().unwrap();

            let kept = str::from_utf8(&kept).unwrap();
            assert!(kept.contains(FAILURE) && !kept.contains(ONGOING), "at {place}");
            assert!(kept.len() <= 2 * START_BYTES);
        }
    }
}
