//! Wakes a thread out of `poll`. A socket pair does on every Unix what `eventfd` does on Linux.

use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;

/// A descriptor that is readable from [`wake`](Wakeup::wake) until [`clear`](Wakeup::clear). Neither blocks.
#[derive(Debug)]
pub struct Wakeup {
    reader: UnixStream,
    writer: UnixStream,
}

impl Wakeup {
    /// One that is not readable yet.
    ///
    /// # Errors
    /// The process is out of file descriptors.
    pub fn new() -> io::Result<Wakeup> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        writer.set_nonblocking(true)?;
        Ok(Wakeup { reader, writer })
    }

    /// Makes the descriptor readable.
    pub fn wake(&self) {
        // This fails only if the socket is full, and then it is readable already.
        (&self.writer).write_all(&[1]).ok();
    }

    /// Consumes all wake-ups so far.
    pub fn clear(&self) {
        let mut bytes = [0; 256];
        while (&self.reader).read(&mut bytes).is_ok_and(|count| count == bytes.len()) {}
    }
}

impl AsFd for Wakeup {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_wake_ups_is_cleared_at_once() {
        let wakeup = Wakeup::new().unwrap();
        let is_readable = || (&wakeup.reader).read(&mut [0]).is_ok();
        assert!(!is_readable());
        (0..10_000).for_each(|_| wakeup.wake());
        assert!(is_readable());
        wakeup.clear();
        assert!(!is_readable());
        wakeup.wake();
        assert!(is_readable());
    }
}
