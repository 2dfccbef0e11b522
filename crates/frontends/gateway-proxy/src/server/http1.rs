//! An HTTP/1.1 connection that is parked between requests: hyper's state and buffers are freed, and only the stream is kept.
//!
//! ```text
//!   Active ──quiet between requests──────────────────────────▶ Parked ──a request begins──▶ Active
//!      └────quiet in an event stream──▶ Streaming ──it ends──────▲
//! ```

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::server::conn::http1::{Builder, UpgradeableConnection};
use hyper_util::rt::TokioIo;
use types::Time;
use types::sync::lock;

use super::event_writer::{Ending, EventWriter};
use super::io::ClientIo;
use crate::proxy::{Client, Handler};
use crate::spelt_writes::SpeltWrites;
use crate::util::now;

pub(super) const HEAD_BYTES_MAX: usize = 64 << 10;
/// The most that hyper buffers of a connection in each direction.
const BUFFER_BYTES_MAX: usize = 128 << 10;
/// A client that returns this soon is busy. Its connection is parked at the next tick, not after each response.
const BUSY_WITHIN: Duration = Duration::from_millis(500);

pub(super) struct Http1 {
    client: Arc<Client>,
    state: State,
    is_busy: bool,
    is_closing: bool,
}

enum State {
    Active(Box<UpgradeableConnection<TokioIo<SpeltWrites<ClientIo>>, Handler>>),
    Parked { io: ClientIo, since: Time },
    Streaming(Box<(ClientIo, EventWriter)>),
    Closed,
}

impl Http1 {
    pub(super) fn new(client: Arc<Client>, io: ClientIo) -> Http1 {
        Http1 { state: activate(&client, io), client, is_busy: false, is_closing: false }
    }

    /// Lets the current request finish, and admits no further one.
    pub(super) fn shut_down(&mut self) {
        self.is_closing = true;
        self.resume();
        if let State::Active(connection) = &mut self.state {
            Pin::new(&mut **connection).graceful_shutdown();
        }
    }

    fn park(&mut self) {
        // It must be held before hyper drops it.
        let events = std::mem::take(&mut *lock(&self.client.event_stream)).upgrade();
        if let State::Active(connection) = std::mem::replace(&mut self.state, State::Closed)
            && let Some(parts) = connection.into_parts()
        {
            let mut io = parts.io.into_inner().stream;
            io.stream.hooks.release();
            // The beginning of a pipelined request, if there is one.
            io.hooks.prefix = [parts.read_buf, io.hooks.prefix].concat().into();
            self.state = match events {
                Some(events) => State::Streaming(Box::new((io, EventWriter::new(events)))),
                None => State::Parked { io, since: now() },
            };
        }
    }

    fn resume(&mut self) {
        self.state = match std::mem::replace(&mut self.state, State::Closed) {
            State::Parked { io, since } => {
                self.is_busy = now().since(since) < BUSY_WITHIN;
                activate(&self.client, io)
            }
            other => other,
        };
    }
}

impl Future for Http1 {
    type Output = io::Result<()>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if let State::Streaming(streaming) = &mut this.state {
            let (io, writer) = &mut **streaming;
            let ending = ready!(writer.poll(io, this.is_closing, cx))?;
            if let (State::Streaming(ended), Ending::KeepAlive) =
                (std::mem::replace(&mut this.state, State::Closed), ending)
            {
                this.state = State::Parked { io: ended.0, since: now() };
            }
        }
        if let State::Parked { io, .. } = &mut this.state {
            ready!(io.hooks.poll_prefix(&mut io.stream, cx))?;
            this.resume();
        }
        let State::Active(connection) = &mut this.state else { return Poll::Ready(Ok(())) };
        let mut poll = || Pin::new(&mut **connection).poll(cx).map_err(io::Error::other);
        let (mut polled, activity) = (poll(), &this.client.activity);
        let begin_probe = || {
            activity.begin_probe(this.is_busy)
                || (lock(&this.client.event_stream).strong_count() > 0 && activity.begin_stream_probe())
        };
        if polled.is_pending() && !this.is_closing && begin_probe() {
            // hyper does not tell whether it has output left. It has none if a further poll attempts no write.
            polled = poll();
            if polled.is_pending() && activity.was_quiet() {
                this.park();
                cx.waker().wake_by_ref();
            }
        }
        polled
    }
}

fn activate(client: &Arc<Client>, io: ClientIo) -> State {
    let connection = Builder::new()
        .header_read_timeout(None)
        .max_header_size(HEAD_BYTES_MAX)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(
            TokioIo::new(SpeltWrites::new(io, client.next_head.clone())),
            Handler(client.clone()),
        );
    State::Active(Box::new(connection.with_upgrades()))
}
