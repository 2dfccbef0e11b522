//! One connection's loop: read, run what has arrived, write.

use std::io;
use std::time::Duration;

use budget::memory::{Buffer, refuse_buffer};
use redis_machine::limits::COMMAND_BYTES_MAX;
use redis_machine::{Error, Output};
use serving::{HangupCheck, Shutdown, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

use super::session::Session;
use crate::parser::Parser;

/// Replies are sent when no further command has arrived, or at this size.
const FLUSH_BYTES: usize = 64 << 10;

/// And after a command that took this long, so that a slow pipeline ends when its client has left.
const FLUSH_AFTER: Duration = Duration::from_millis(20);

/// Clients send a whole pipeline before they read, so this much is read ahead while replies wait to be taken.
const READ_AHEAD_BYTES_MAX: usize = 4 * COMMAND_BYTES_MAX;

const READ_BYTES: usize = 16 << 10;

struct Connection {
    reader: ReadHalf<Box<dyn Stream>>,
    writer: WriteHalf<Box<dyn Stream>>,
    session: Session,
    parser: Parser,
    input: Vec<u8>,
    /// How much of the input has been run.
    start: usize,
    out: Output,
    held: Buffer,
}

pub(super) async fn serve(stream: Box<dyn Stream>, session: Session, shutdown: &Shutdown) {
    let (reader, writer) = tokio::io::split(stream);
    let (parser, out) = (Parser::default(), Output::new(false));
    let mut connection = Connection {
        reader,
        writer,
        session,
        parser,
        input: Vec::new(),
        start: 0,
        out,
        held: Buffer::default(),
    };
    if connection.converse(shutdown).await.is_ok() {
        connection.writer.shutdown().await.ok(); // the client may have gone
    }
}

impl Connection {
    async fn converse(&mut self, shutdown: &Shutdown) -> io::Result<()> {
        let mut hangup = HangupCheck::new(shutdown.lifecycle(), self.session.peer.abandonment.clone());
        while !self.session.is_closing && !shutdown.is_requested() {
            if self.start < self.input.len() {
                self.session.has_left = hangup.left_during_pause(&mut self.reader, &mut self.input).await;
            }
            if let Some(duration) = self.run_next(&mut hangup).await {
                if self.out.bytes.len() >= FLUSH_BYTES || duration >= FLUSH_AFTER {
                    self.flush().await?;
                }
                continue;
            }
            self.input.drain(..std::mem::take(&mut self.start));
            let waiting = self.input.len();
            self.flush().await?;
            if self.input.len() == waiting && !self.read(shutdown).await? {
                break;
            }
        }
        self.flush().await
    }

    /// Runs one command, and returns how long that took. `None` if none has arrived whole.
    async fn run_next(&mut self, hangup: &mut HangupCheck) -> Option<Duration> {
        match self.parser.parse(&mut self.input[self.start..], self.session.limits()) {
            Ok(None) => return None,
            Ok(Some(len)) => {
                let args: Vec<&[u8]> = self.parser.arguments(&self.input[self.start..]).collect();
                self.start += len;
                if args.is_empty() {
                    return Some(Duration::ZERO);
                }
                if !self.session.is_congested() {
                    return Some(self.session.run(&args, len, &mut self.out).await);
                }
                // A command that waits in the queue is withdrawn if its client gives up.
                let replies_end = self.out.bytes.len();
                let mut read_ahead = Vec::new();
                tokio::select! {
                    biased;
                    duration = self.session.run(&args, len, &mut self.out) => {
                        self.input.append(&mut read_ahead);
                        return Some(duration);
                    }
                    () = hangup.abandoned(&mut self.reader, &mut read_ahead, || false, || true) => {}
                }
                self.out.bytes.truncate(replies_end);
                self.session.abandon(&args);
            }
            Err(error) => self.session.refuse_input(&error, &mut self.out),
        }
        Some(Duration::ZERO)
    }

    /// Returns `false` if no more will come, or the port closes.
    async fn read(&mut self, shutdown: &Shutdown) -> io::Result<bool> {
        if self.input.is_empty() && self.input.capacity() > READ_BYTES {
            self.input.shrink_to(READ_BYTES);
            self.parser.shrink();
        }
        self.held.set(self.input.capacity());
        if self.held.is_over_share() {
            self.out.error(&Error::with_code("OOM", refuse_buffer("a Redis request")));
            return Ok(false);
        }
        self.input.reserve(READ_BYTES);
        tokio::select! {
            read = self.reader.read_buf(&mut self.input) => Ok(read? > 0),
            () = shutdown.requested() => Ok(false),
        }
    }

    /// Sends the replies, and reads ahead meanwhile.
    async fn flush(&mut self) -> io::Result<()> {
        self.input.drain(..std::mem::take(&mut self.start));
        let replies = std::mem::take(&mut self.out.bytes);
        let mut send = std::pin::pin!(async {
            self.writer.write_all(&replies).await?;
            self.writer.flush().await
        });
        while self.input.len() < READ_AHEAD_BYTES_MAX && self.session.is_logged_in() {
            self.held.set(self.input.capacity() + replies.capacity());
            if self.held.is_over_share() {
                break;
            }
            self.input.reserve(READ_BYTES);
            tokio::select! {
                biased;
                sent = &mut send => return sent,
                read = self.reader.read_buf(&mut self.input) => if read? == 0 {
                    break;
                },
            }
        }
        send.await
    }
}
