//! The reply of `MGET` and `HMGET`. Its size is checked before it is built, and other connections run while it is.

use budget::memory::{Buffer, refuse_buffer};
use bytes::Bytes;
use redis_machine::{Error, Output, Result};

/// The most that a command may answer by naming a key or a field again and again.
const REPLY_BYTES_MAX: usize = 256 << 20;

/// The most that surrounds a value in a reply.
const FRAMING_BYTES: usize = 16;

/// The connection yields after copying this much.
const TURN_BYTES: usize = 256 << 10;

/// Values that will be answered as one array.
pub(super) struct Values {
    values: Vec<Option<Bytes>>,
    /// The size of the output once they are in it.
    output_bytes: usize,
    held: Buffer,
}

impl Values {
    /// None yet. They will follow what `out` holds.
    pub(super) fn after(out: &Output) -> Values {
        Values { values: Vec::new(), output_bytes: out.bytes.len() + FRAMING_BYTES, held: Buffer::default() }
    }

    /// Fails if the reply would become too large.
    pub(super) fn push(&mut self, value: Option<Bytes>) -> Result {
        self.output_bytes += value.as_ref().map_or(0, Bytes::len) + FRAMING_BYTES;
        self.values.push(value);
        // Once as values, and once as their copy in the output.
        self.held.set(2 * self.output_bytes);
        if self.held.is_over_share() {
            Err(Error::with_code("OOM", refuse_buffer("a Redis reply")))
        } else if self.output_bytes > REPLY_BYTES_MAX {
            Err(Error::new("the reply exceeds the size limit"))
        } else {
            Ok(())
        }
    }

    pub(super) async fn write(self, out: &mut Output) {
        let mut turn_start = out.bytes.len();
        out.bytes.reserve(self.output_bytes - turn_start);
        out.array(self.values.len());
        for value in &self.values {
            out.optional(value.as_deref());
            if out.bytes.len() - turn_start >= TURN_BYTES {
                turn_start = out.bytes.len();
                tokio::task::yield_now().await;
            }
        }
    }
}
