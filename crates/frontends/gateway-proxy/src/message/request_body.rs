//! A request's body on its way to a backend: in memory, so that it can be sent again, in a spool, or streamed.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use types::Time;
use types::sync::lock;

use super::refusal::Refusal;
use crate::memory::{Pool, guarded};
use crate::spool::{Spool, SpoolSpace};
use crate::util::{now, sleep_until};

/// A body must bring this many bytes to restart its time-out, so a client cannot hold a request open byte by byte.
const PROGRESS_BYTES: usize = 4096;
/// The time-out while a body is read into memory.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// The time-out for a route that buffers requests, whose uploads can be long. It is nginx's `client_body_timeout`.
const SPOOL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a refused body is still read. Closing at once would reset the connection before the client has read the refusal.
const LINGER: Duration = Duration::from_secs(5);
/// A unary gRPC call has no length, but rarely more frames than this.
const KEPT_FRAMES_MAX: usize = 4;
/// A body up to this size is read into memory even if its pool is full, and is not counted: its connection's buffer is as large.
const UNCOUNTED_BYTES_MAX: usize = 8 << 10;

const MALFORMED: Refusal = Refusal::BadRequest("the request body is malformed or incomplete");
const TOO_LARGE: Refusal = Refusal::TooLarge("the request body is larger than this route allows");

#[derive(Debug, Default)]
pub(crate) struct RequestBody {
    /// What has been read from the client and not yet sent.
    buffered: Bytes,
    /// What follows `buffered`.
    spool: Option<Arc<Spool>>,
    /// How much of `spool` has been sent. Its bytes stay, so that an error page can get them too.
    spool_offset: u64,
    trailers: Option<Box<HeaderMap>>,
    /// `None` if all has been read.
    rest: Option<(Incoming, Arc<Mutex<Upload>>)>,
}

/// A [`RequestBody`] as hyper gets it, `None` if it is empty. It is boxed because hyper moves a request a dozen times.
#[derive(Debug, Default)]
pub(crate) struct SentBody(Option<Box<RequestBody>>);

/// The progress of a streamed body, by which a slow client is told from a slow backend.
#[derive(Debug)]
pub(crate) struct Upload {
    /// When the time-out last restarted.
    pub(crate) progressed_at: Time,
    pub(crate) awaits_client: bool,
    pub(crate) failure: Option<Refusal>,
    bytes_left: u64,
    /// The frames that were sent, while they are few.
    kept: Option<Vec<Bytes>>,
    pub(crate) has_ended: bool,
    step_bytes: usize,
    bytes_since_progress: usize,
}

impl RequestBody {
    /// The messages of a gRPC stream may be small and rare, so each one counts as progress.
    pub(crate) fn new(incoming: Incoming, is_grpc: bool) -> RequestBody {
        if incoming.is_end_stream() {
            return RequestBody::default();
        }
        let upload = Upload {
            progressed_at: now(),
            awaits_client: false,
            failure: None,
            bytes_left: u64::MAX,
            kept: is_grpc.then(Vec::new),
            has_ended: false,
            step_bytes: if is_grpc { 1 } else { PROGRESS_BYTES },
            bytes_since_progress: 0,
        };
        RequestBody { rest: Some((incoming, Arc::new(Mutex::new(upload)))), ..RequestBody::default() }
    }

    /// Refuses a longer body: now if its length is known, else when it passes the limit.
    pub(crate) fn limit(&mut self, bytes_max: u64) -> Result<(), Refusal> {
        if let Some((_, upload)) = &self.rest {
            lock(upload).bytes_left = bytes_max;
        }
        if self.size_hint().lower() > bytes_max { Err(TOO_LARGE) } else { Ok(()) }
    }

    /// Whether its length was stated, or has become known.
    pub(crate) fn has_length(&self) -> bool {
        self.size_hint().exact().is_some()
    }

    /// Reads and drops the rest in the background.
    pub(crate) fn discard(&mut self) {
        if let Some((mut incoming, _)) = self.rest.take() {
            tokio::spawn(tokio::time::timeout(LINGER, async move {
                while let Some(Ok(_)) = incoming.frame().await {}
            }));
        }
    }

    /// Reads the body into memory, until it ends, exceeds `bytes_max` or has filled `memory`.
    pub(crate) async fn buffer(&mut self, bytes_max: usize, memory: &Arc<Pool>) -> Result<(), Refusal> {
        self.buffer_within(bytes_max, memory, READ_TIMEOUT).await
    }

    async fn buffer_within(
        &mut self,
        bytes_max: usize,
        memory: &Arc<Pool>,
        timeout: Duration,
    ) -> Result<(), Refusal> {
        if self.size_hint().lower() > bytes_max as u64 || self.spool.is_some() {
            return Ok(());
        }
        let (mut buffer, mut reservation) = (BytesMut::from(std::mem::take(&mut self.buffered)), None);
        while buffer.len() <= bytes_max
            && let Some(data) = self.read(timeout).await?
        {
            buffer.extend_from_slice(&data);
            if buffer.len() > UNCOUNTED_BYTES_MAX {
                drop(reservation.take());
                reservation = Some(memory.reserve(buffer.capacity()));
                if !memory.has_room() && !self.rest.as_ref().is_some_and(|(rest, _)| rest.is_end_stream()) {
                    break;
                }
            }
        }
        self.buffered = match reservation {
            Some(reservation) => guarded(buffer.freeze(), reservation),
            None => buffer.freeze(),
        };
        Ok(())
    }

    /// Reads the whole body, so that it has a length and no trailers. If the spool runs out of room, the rest is streamed.
    pub(crate) async fn spool(
        &mut self,
        memory_bytes_max: usize,
        space: &Arc<SpoolSpace>,
    ) -> Result<(), Refusal> {
        if self.spool.is_some() {
            return Ok(());
        }
        self.buffer_within(memory_bytes_max, &space.memory, SPOOL_TIMEOUT).await?;
        let mut spool = Spool::new(space.clone());
        if self.rest.is_some() && !self.buffered.is_empty() {
            // A copy, since the original would be counted twice. It goes to disk if memory is short.
            let start = Bytes::copy_from_slice(&std::mem::take(&mut self.buffered));
            spool.push(start);
        }
        while spool.has_room()
            && let Some(data) = self.read(SPOOL_TIMEOUT).await?
        {
            spool.push(data);
        }
        (self.spool, self.trailers) = ((spool.bytes() > 0).then(|| Arc::new(spool)), None);
        Ok(())
    }

    /// The client's next bytes; `None` at the end.
    async fn read(&mut self, timeout: Duration) -> Result<Option<Bytes>, Refusal> {
        let Some((incoming, upload)) = &mut self.rest else { return Ok(None) };
        let deadline = lock(upload).progressed_at + timeout;
        // A frame that is there already starts no timer.
        let frame = tokio::select! {
            biased;
            frame = incoming.frame() => frame,
            () = async { sleep_until(deadline).await } => return Err(Refusal::RequestTimeout),
        };
        let frame = frame.transpose().map_err(|_| MALFORMED)?;
        lock(upload).has_ended = frame.as_ref().is_none_or(Frame::is_trailers);
        match frame.map(Frame::into_data) {
            Some(Ok(data)) => {
                let mut upload = lock(upload);
                upload.kept = None;
                upload.advance(data.len())?;
                return Ok(Some(data));
            }
            Some(Err(frame)) => self.trailers = frame.into_trailers().ok().map(Box::new),
            None => {}
        }
        self.rest = None;
        Ok(None)
    }

    /// What has been read, and what is known to follow.
    pub(crate) fn least_bytes(&self) -> u64 {
        self.size_hint().lower().max(self.bytes_at_hand())
    }

    fn bytes_at_hand(&self) -> u64 {
        self.buffered.len() as u64 + self.spool.as_ref().map_or(0, |spool| spool.bytes() - self.spool_offset)
    }

    /// The whole body, if it is in memory.
    pub(crate) fn bytes(&self) -> Option<&Bytes> {
        (self.rest.is_none() && self.spool.is_none()).then_some(&self.buffered)
    }

    /// A copy, if the whole body has been read.
    fn try_clone(&self) -> Option<RequestBody> {
        self.rest.is_none().then(|| RequestBody {
            buffered: self.buffered.clone(),
            spool: self.spool.clone(),
            spool_offset: self.spool_offset,
            trailers: self.trailers.clone(),
            rest: None,
        })
    }

    /// `None` if the whole body is in memory.
    pub(crate) fn upload(&self) -> Option<Arc<Mutex<Upload>>> {
        self.rest.as_ref().map(|(_, upload)| upload.clone())
    }
}

impl Upload {
    /// A copy of a streamed body, if it was short and has been sent whole.
    pub(crate) fn replay(&self) -> Option<RequestBody> {
        let frames = self.kept.as_ref().filter(|_| self.has_ended)?;
        Some(RequestBody { buffered: frames.concat().into(), ..RequestBody::default() })
    }

    fn advance(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.bytes_left = self.bytes_left.checked_sub(bytes as u64).ok_or(TOO_LARGE)?;
        self.bytes_since_progress += bytes;
        if self.bytes_since_progress >= self.step_bytes {
            (self.progressed_at, self.bytes_since_progress) = (now(), 0);
        }
        Ok(())
    }

    fn pass(&mut self, frame: Frame<Bytes>) -> Result<Frame<Bytes>, Refusal> {
        match (&mut self.kept, frame.data_ref()) {
            (Some(kept), Some(data)) if kept.len() < KEPT_FRAMES_MAX => kept.push(data.clone()),
            _ => self.kept = None,
        }
        self.advance(frame.data_ref().map_or(0, Bytes::len))?;
        Ok(frame)
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if !self.buffered.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.buffered)))));
        }
        if let Some(data) = self.spool.as_ref().and_then(|spool| spool.peek(self.spool_offset)) {
            self.spool_offset += data.as_ref().map_or(0, Bytes::len) as u64;
            return Poll::Ready(Some(data.map(Frame::data)));
        }
        (self.spool, self.spool_offset) = (None, 0);
        let Some((incoming, upload)) = &mut self.rest else {
            return Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(*trailers))));
        };
        let polled = Pin::new(&mut *incoming).poll_frame(cx);
        let mut upload = lock(upload);
        upload.awaits_client = polled.is_pending();
        let Some(frame) = ready!(polled) else {
            (upload.progressed_at, upload.has_ended) = (now(), true);
            return Poll::Ready(None);
        };
        let frame = frame.map_err(|_| MALFORMED).and_then(|frame| upload.pass(frame));
        upload.failure = frame.as_ref().err().copied();
        upload.has_ended = frame.is_ok() && incoming.is_end_stream();
        drop(upload);
        Poll::Ready(Some(frame.map_err(|refusal| {
            self.discard();
            io::Error::other(refusal.code())
        })))
    }

    fn is_end_stream(&self) -> bool {
        let rest_has_ended = self.rest.as_ref().is_none_or(|(incoming, _)| incoming.is_end_stream());
        self.bytes_at_hand() == 0 && self.trailers.is_none() && rest_has_ended
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.as_ref().map_or(Some(0), |(incoming, _)| incoming.size_hint().exact());
        match rest.filter(|_| self.trailers.is_none()) {
            Some(rest) => SizeHint::with_exact(rest.saturating_add(self.bytes_at_hand())),
            None => SizeHint::default(),
        }
    }
}

impl SentBody {
    /// A copy of `body` if all of it has been read. Otherwise the body itself is taken.
    pub(crate) fn of(body: &mut Option<RequestBody>) -> SentBody {
        match body {
            Some(whole) if whole.bytes().is_some() && whole.is_end_stream() => SentBody(None),
            _ => {
                SentBody(body.as_ref().and_then(RequestBody::try_clone).or_else(|| body.take()).map(Box::new))
            }
        }
    }

    pub(crate) fn into_inner(self) -> RequestBody {
        self.0.map(|body| *body).unwrap_or_default()
    }

    pub(crate) fn is_in_memory(&self) -> bool {
        self.0.as_ref().is_none_or(|body| body.bytes().is_some())
    }

    /// `None` if the whole body has been read.
    pub(crate) fn upload(&self) -> Option<Arc<Mutex<Upload>>> {
        self.0.as_ref()?.upload()
    }
}

impl Body for SentBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        self.0.as_deref_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(cx))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_deref().is_none_or(RequestBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_deref().map_or_else(|| SizeHint::with_exact(0), RequestBody::size_hint)
    }
}
