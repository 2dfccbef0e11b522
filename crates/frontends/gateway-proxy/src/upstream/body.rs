//! The body of a backend's response. It holds the connection and the lease until it is dropped.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use budget::memory::Buffer;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::Sleep;
use types::Time;

use super::connection::Connection;
use super::pool::Lease;
use crate::memory::{Reservation, guarded};
use crate::util::now;

pub(crate) struct BackendBody {
    incoming: Incoming,
    connection: Option<Box<Connection>>,
    lease: Lease,
    idle_timeout: Option<Duration>,
    /// Set only while the backend is silent, so a response that arrives whole costs no timer.
    silence: Option<Pin<Box<Sleep>>>,
    /// `None` until all of it has been read.
    ended_at: Option<Time>,
    recorder: Option<Box<Recorder>>,
    /// What the connections hold of it while the client is slow.
    _buffers: Buffer,
}

/// Keeps a copy of a body as it passes, and hands it over if it arrives whole, within the limits and without trailers.
pub(crate) struct Recorder {
    pub(crate) bytes_max: usize,
    pub(crate) copy: Vec<u8>,
    /// Grows with the copy, and stays with it.
    pub(crate) reservation: Reservation,
    pub(crate) on_end: Box<dyn FnOnce(Bytes) + Send>,
}

impl BackendBody {
    pub(crate) fn new(
        incoming: Incoming,
        connection: Box<Connection>,
        lease: Lease,
        idle_timeout: Option<Duration>,
        buffers: Buffer,
    ) -> BackendBody {
        let ended_at = incoming.is_end_stream().then(|| lease.reported_at.unwrap_or_else(now));
        BackendBody {
            _buffers: buffers,
            incoming,
            connection: Some(connection),
            lease,
            idle_timeout,
            silence: None,
            ended_at,
            recorder: None,
        }
    }

    pub(crate) fn record(&mut self, recorder: Recorder) {
        self.recorder = Some(Box::new(recorder));
        self.observe(None);
    }

    fn observe(&mut self, frame: Option<&Frame<Bytes>>) {
        let Some(mut recorder) = self.recorder.take() else { return };
        match frame.map(Frame::data_ref) {
            Some(Some(data))
                if recorder.copy.len() + data.len() <= recorder.bytes_max
                    && recorder.reservation.try_grow(data.len()) =>
            {
                recorder.copy.extend_from_slice(data)
            }
            Some(_) => return,
            None => {}
        }
        if self.is_end_stream() {
            (recorder.on_end)(guarded(recorder.copy.into_boxed_slice().into(), recorder.reservation));
        } else {
            self.recorder = Some(recorder);
        }
    }
}

impl Body for BackendBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.is_end_stream() {
            return Poll::Ready(None);
        }
        let BackendBody { incoming, connection, .. } = &mut *self;
        let polled =
            connection.as_mut().map_or(Poll::Ready(None), |connection| connection.poll_frame(incoming, cx));
        let Poll::Ready(frame) = polled else {
            let Some(timeout) = self.idle_timeout else { return Poll::Pending };
            ready!(
                self.silence.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout))).as_mut().poll(cx)
            );
            return Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())));
        };
        self.silence = None;
        let frame = frame.transpose()?;
        let has_ended = frame.as_ref().is_none_or(Frame::is_trailers) || self.incoming.is_end_stream();
        self.ended_at = has_ended.then(now);
        self.observe(frame.as_ref());
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.ended_at.is_some()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

impl Drop for BackendBody {
    /// A connection with unread body is closed, never reused.
    fn drop(&mut self) {
        if let Some((connection, ended_at)) = self.connection.take().zip(self.ended_at) {
            self.lease.backend.recycle(connection, ended_at);
        }
    }
}
