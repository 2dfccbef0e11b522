//! Keeps the input of a client that has left during a pause from its session, and from the member that a relay leads to.
//!
//! Every request of a session asks for a reply, and ZooKeeper too drops those of a closed connection. A four-letter word is a probe, whose
//! sender often closes its side at once, so the first four bytes always pass.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use serving::lifecycle::count_abandoned_writes;
use serving::{Abandonment, HookedIo, Hooks, Stream};
use tokio::io::{AsyncRead, ReadBuf};

const WORD_BYTES: usize = 4;

struct WordOnly {
    abandonment: Abandonment,
    /// How much of the first four bytes is still to come.
    word_bytes_left: usize,
    /// Whether anything has been read that is no part of a word.
    has_session: bool,
}

/// Once `abandonment` is marked, the stream fails after its first four bytes.
pub(crate) fn word_only(stream: Box<dyn Stream>, abandonment: Abandonment) -> Box<dyn Stream> {
    Box::new(HookedIo::new(stream, WordOnly { abandonment, word_bytes_left: WORD_BYTES, has_session: false }))
}

impl Hooks for WordOnly {
    fn poll_read(
        &mut self,
        stream: Pin<&mut impl AsyncRead>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(stream.poll_read(cx, buf))?;
        let count = buf.filled().len() - before;
        let of_word = count.min(self.word_bytes_left);
        self.word_bytes_left -= of_word;
        if !self.abandonment.is_marked() {
            self.has_session |= count > of_word;
            return Poll::Ready(Ok(()));
        }
        buf.set_filled(before + of_word);
        if of_word > 0 {
            return Poll::Ready(Ok(()));
        }
        // The input is not parsed, so all that a session has left behind counts as one write.
        count_abandoned_writes((count > 0 && std::mem::take(&mut self.has_session)).into());
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::ConnectionAborted,
            "the client left while this process was paused",
        )))
    }
}
