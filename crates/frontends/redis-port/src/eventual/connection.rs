//! One connection's loop: read, run what has arrived, write.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use budget::memory::refuse_buffer;
use redis_machine::Output;
use redis_machine::limits::COMMAND_BYTES_MAX;
use serving::lifecycle::{Delay, Peeked, Received};
use serving::{ConnectionDriver, Shutdown, Stream};

use super::session::Session;
use crate::parser::Parser;

/// Replies are sent when no further command has arrived, or at this size.
const FLUSH_BYTES: usize = 64 << 10;

/// And after a command that took this long, so that a slow pipeline ends when its client has left.
const FLUSH_AFTER: Duration = Duration::from_millis(20);

/// Clients send a whole pipeline before they read, so this much is read ahead while replies wait to be taken.
const READ_AHEAD_BYTES_MAX: usize = 4 * COMMAND_BYTES_MAX;

/// What the output keeps of its room once it has been sent.
const KEPT_BYTES_MAX: usize = 4 << 10;

struct Connection {
    driver: ConnectionDriver<'static>,
    session: Session,
    parser: Parser,
    /// How much of the input has been run.
    start: usize,
    out: Output,
}

pub(super) async fn serve(stream: Box<dyn Stream>, session: Session, shutdown: &Shutdown) {
    let driver = ConnectionDriver::new(stream, &[], &session.peer, shutdown.lifecycle());
    let mut connection =
        Connection { driver, session, parser: Parser::default(), start: 0, out: Output::new(false) };
    if connection.converse().await.is_ok() {
        connection.driver.close().await;
    }
}

impl Connection {
    async fn converse(&mut self) -> io::Result<()> {
        while !self.session.is_closing && !self.driver.is_stopping() {
            // Each command waits for a quorum, so each has a round of its own.
            if self.start < self.driver.input().len() {
                self.driver.begin_round(false).await;
                self.session.has_left = self.driver.has_left();
            }
            if let Some(duration) = self.run_next().await {
                let has_more = self.start < self.driver.input().len();
                if has_more && (self.out.bytes.len() >= FLUSH_BYTES || duration >= FLUSH_AFTER) {
                    self.flush().await?;
                }
                continue;
            }
            let incomplete_bytes = self.driver.input().len() - self.start;
            if self.session.is_leaving() && incomplete_bytes == 0 && self.can_close_with_reply() {
                self.driver.close_with_next_reply();
                break;
            }
            self.flush().await?;
            if self.driver.input().len() > incomplete_bytes {
                continue;
            }
            if self.driver.has_spare(0) {
                self.parser.shrink();
            }
            match self.driver.read().await? {
                Received::Input => {}
                Received::End => break,
                Received::TooMuch => {
                    self.out.error(&crate::request_cost::refusal(refuse_buffer("a Redis request")));
                    break;
                }
            }
        }
        self.flush().await
    }

    fn can_close_with_reply(&mut self) -> bool {
        !self.out.bytes.is_empty() && self.session.is_between_requests && self.driver.peek() != Peeked::Input
    }

    /// Runs one command, and returns how long that took. `None` if none has arrived whole.
    async fn run_next(&mut self) -> Option<Duration> {
        let len = match self.parser.parse(&mut self.driver.input_mut()[self.start..], self.session.limits()) {
            Ok(len) => len?,
            Err(error) => {
                self.session.refuse_input(&error, &mut self.out);
                return Some(Duration::ZERO);
            }
        };
        // A command that will wait in the queue is withdrawn if its client gives up. Any other is spared the timer.
        let watch = self.driver.watch(len, self.session.is_congested());
        let args: Vec<&[u8]> = self.parser.arguments(&watch.input[self.start..]).collect();
        self.start += len;
        if args.is_empty() {
            return Some(Duration::ZERO);
        }
        let replies_end = self.out.bytes.len();
        let result = watch.run(pin!(self.session.run(&args, len, &mut self.out)), || Delay::Queue).await;
        if result.is_err() {
            self.out.bytes.truncate(replies_end);
            self.session.abandon(&args);
        }
        Some(result.unwrap_or_default())
    }

    /// Sends the replies, and reads ahead meanwhile.
    async fn flush(&mut self) -> io::Result<()> {
        let Connection { driver, session, start, out, .. } = self;
        driver.consume(std::mem::take(start));
        poll_fn(|cx| -> Poll<io::Result<()>> {
            while driver.poll_send(cx, &mut out.bytes)?.is_pending() {
                let is_over_share = driver.hold(out.bytes.capacity());
                let is_full = is_over_share || driver.input().len() >= READ_AHEAD_BYTES_MAX;
                if is_full || driver.has_ended() || !session.is_logged_in() {
                    return Poll::Pending;
                }
                ready!(driver.poll_input(cx))?;
            }
            Poll::Ready(Ok(()))
        })
        .await?;
        out.bytes.shrink_to(KEPT_BYTES_MAX);
        Ok(())
    }
}
