//! Reads ahead in a long pipeline of writes, so that one sync covers a whole batch and not one read's worth of requests.

use std::pin::pin;
use std::task::{Context, Poll};

use budget::memory::buffer_bytes_max;
use bytes::BufMut;
use tokio::io::{AsyncRead, AsyncReadExt};

/// A shorter read has probably emptied the socket, and another would only cost a system call.
const LONG_READ_BYTES: usize = 8 << 10;

/// The size of a port's largest batch.
const AHEAD_BYTES_MAX: usize = 1 << 20;

/// Reading ahead may take this fraction of the largest buffer that memory allows, so that it never gets a client refused.
const MEMORY_DIVISOR: usize = 16;

/// Call it after a read of `count` bytes, if the connection's last batch has waited. It adds to `input` what else has arrived,
/// and never waits. The end of the stream and its errors are left to the next read, so that the requests before them still run.
#[inline]
pub(super) fn read_arrived(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut impl BufMut,
    mut count: usize,
    cx: &mut Context<'_>,
) {
    if count < LONG_READ_BYTES {
        return;
    }
    let bytes_max = AHEAD_BYTES_MAX.min(buffer_bytes_max() / MEMORY_DIVISOR);
    while count < bytes_max
        && let Poll::Ready(Ok(more @ 1..)) =
            pin!(stream.read_buf(&mut (&mut *input).limit(bytes_max - count))).poll(cx)
    {
        count += more;
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    fn read_ahead(arrived: usize, count: usize) -> usize {
        let (stream, mut input) = (vec![0; arrived], Vec::new());
        read_arrived(&mut &stream[..], &mut input, count, &mut Context::from_waker(Waker::noop()));
        input.len()
    }

    #[test]
    fn a_long_read_is_followed_by_what_has_arrived_up_to_a_batch() {
        assert_eq!(read_ahead(100_000, 100), 0);
        assert_eq!(read_ahead(100_000, LONG_READ_BYTES), 100_000);
        assert_eq!(read_ahead(5 << 20, LONG_READ_BYTES), AHEAD_BYTES_MAX - LONG_READ_BYTES);
    }
}
