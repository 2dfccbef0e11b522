//! A TCP stream whose small writes are sent together, once the worker's ready tasks have run.
//!
//! Alternating between a request and a system call evicts both from the CPU's caches, and wakes the peer for every message.
//! No timer is involved: a lone write goes out before the worker sleeps. As with the kernel's buffer, accepted bytes leave without
//! another call, and a failure is reported by a later one.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::task::{AbortHandle, coop, unconstrained};
use types::sync::lock;

/// More than this is written at once, without a copy.
const DEFERRED_BYTES_MAX: usize = 4096;

thread_local! {
    static BATCH: RefCell<Batch> = const { RefCell::new(Batch { sockets: Vec::new(), sender: None }) };
}

struct Batch {
    sockets: Vec<Arc<Mutex<State>>>,
    /// That of [`send_batches`], while it waits.
    sender: Option<Waker>,
}

/// Only for a thread that runs [`send_batches`].
pub(crate) struct Socket {
    reader: OwnedReadHalf,
    /// What the latest read has left with the runtime, if it had to wait.
    waiting: Option<Waker>,
    state: Arc<Mutex<State>>,
}

/// Closes without the `shutdown` call that tokio's half would add.
struct Writer(Option<OwnedWriteHalf>);

/// Reaches a [`Socket`] that hyper owns.
#[derive(Default)]
pub(crate) struct SocketHandle(Weak<Mutex<State>>);

struct State {
    stream: Writer,
    deferred: Vec<u8>,
    failure: Option<io::ErrorKind>,
    /// The task that sends `deferred` when the kernel's buffer was full.
    drainer: Option<AbortHandle>,
    /// The task that waits for `deferred` to be sent.
    writer: Option<Waker>,
    is_dropped: bool,
}

/// Sends the deferred writes of this thread. Spawn it, so that it queues behind the tasks that are ready.
pub(crate) async fn send_batches() {
    let mut sockets = Vec::new();
    unconstrained(poll_fn(|cx| {
        BATCH.with_borrow_mut(|batch| {
            std::mem::swap(&mut batch.sockets, &mut sockets);
            batch.sender = Some(cx.waker().clone());
        });
        sockets.drain(..).for_each(|socket| send(&socket));
        Poll::Pending
    }))
    .await
}

/// Sends what is deferred, or leaves that to a task if the kernel has no room.
fn send(socket: &Arc<Mutex<State>>) {
    let mut state = lock(socket);
    if state.drainer.is_some()
        || state.poll_send(&mut Context::from_waker(Waker::noop())).is_ready()
        || state.is_dropped
    {
        return;
    }
    let socket = socket.clone();
    let drainer = tokio::spawn(poll_fn(move |cx| {
        let mut state = lock(&socket);
        ready!(state.poll_send(cx));
        state.drainer = None;
        Poll::Ready(())
    }));
    state.drainer = Some(drainer.abort_handle());
}

impl Writer {
    fn half(&mut self) -> Pin<&mut OwnedWriteHalf> {
        Pin::new(self.0.as_mut().expect("it is taken only when dropped"))
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Some(half) = self.0.take() {
            half.forget();
        }
    }
}

impl State {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.deferred.is_empty() && self.failure.is_none() {
            match ready!(self.stream.half().poll_write(cx, &self.deferred)) {
                Ok(0) => self.failure = Some(io::ErrorKind::WriteZero),
                Ok(count) if count == self.deferred.len() => break,
                Ok(count) => drop(self.deferred.drain(..count)),
                Err(error) => self.failure = Some(error.kind()),
            }
        }
        self.deferred = Vec::new();
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
        Poll::Ready(())
    }

    /// Waits until the batch or the drainer has sent what is deferred.
    fn poll_sent(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        if self.deferred.is_empty() {
            return Poll::Ready(self.failure.map_or(Ok(()), |kind| Err(kind.into())));
        }
        self.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Socket {
    pub(crate) fn new(stream: TcpStream) -> Socket {
        let (reader, writer) = stream.into_split();
        let state = State {
            stream: Writer(Some(writer)),
            deferred: Vec::new(),
            failure: None,
            drainer: None,
            writer: None,
            is_dropped: false,
        };
        Socket { reader, waiting: None, state: Arc::new(Mutex::new(state)) }
    }

    pub(crate) fn handle(&self) -> SocketHandle {
        SocketHandle(Arc::downgrade(&self.state))
    }

    #[inline(never)]
    fn poll_receive(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.reader).poll_read(cx, buf);
        // A read that has run out of tokio's budget waits without leaving a waker.
        self.waiting = (polled.is_pending() && coop::has_budget_remaining()).then(|| cx.waker().clone());
        ready!(polled)?;
        // The kernel reports a reset once. If a write took that report, the reset would pass for an orderly end.
        let is_reset =
            buf.filled().len() == before && lock(&self.state).failure == Some(io::ErrorKind::ConnectionReset);
        Poll::Ready(if is_reset { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) })
    }
}

impl SocketHandle {
    /// Lets the peer leave bytes unread for any time, which the kernel otherwise counts as unacknowledged. Only the first call acts.
    pub(crate) fn allow_stalls(&mut self) {
        if let Some(state) = std::mem::take(&mut self.0).upgrade()
            && let Ok(copy) =
                AsRef::<TcpStream>::as_ref(&*lock(&state).stream.half()).as_fd().try_clone_to_owned()
        {
            os::set_unacknowledged_timeout(&copy.into(), Duration::ZERO).ok();
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut state = lock(&self.state);
        state.is_dropped = true;
        if let Some(drainer) = state.drainer.take() {
            drainer.abort();
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // hyper asks several times a request. The runtime still has the waker for as long as the socket is not readable.
        let is_readable =
            || AsRef::<TcpStream>::as_ref(&self.reader).try_io(Interest::READABLE, || Ok(())).is_ok();
        if self.waiting.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) && !is_readable() {
            return Poll::Pending;
        }
        self.get_mut().poll_receive(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (mut state, count) = (lock(&self.state), slices.iter().map(|slice| slice.len()).sum());
        if state.failure.is_some() || state.deferred.len() + count > DEFERRED_BYTES_MAX {
            ready!(state.poll_sent(cx))?;
            return state.stream.half().poll_write_vectored(cx, slices);
        }
        if state.deferred.is_empty() {
            BATCH.with_borrow_mut(|batch| {
                batch.sockets.push(self.state.clone());
                if let Some(sender) = batch.sender.take() {
                    sender.wake();
                }
            });
            state.deferred = Vec::with_capacity(count);
        }
        slices.iter().for_each(|slice| state.deferred.extend_from_slice(slice));
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = lock(&self.state);
        ready!(state.poll_sent(cx))?;
        state.stream.half().poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[sim_test::test]
    async fn bytes_that_met_a_full_buffer_leave_without_another_call() {
        let (mut near, mut far) = pair().await;
        let sent = fill(&mut near).await;
        let mut received = vec![0; sent.len()];
        far.read_exact(&mut received).await.unwrap();
        assert!(received == sent);
    }

    #[sim_test::test]
    async fn neither_a_large_write_nor_the_end_overtakes_deferred_bytes() {
        let ((mut near, mut far), mut received) = (pair().await, Vec::new());
        let mut sent = fill(&mut near).await;
        let write = async {
            for piece in [&[1; 9000][..], b"small", &[2; 9000], b"last"] {
                near.write_all(piece).await?;
                sent.extend(piece);
            }
            near.shutdown().await
        };
        tokio::try_join!(write, far.read_to_end(&mut received)).unwrap();
        assert!(received == sent);
    }

    #[sim_test::test]
    async fn a_peer_that_does_not_read_cannot_keep_a_dropped_socket_open() {
        let (mut near, _far) = pair().await;
        fill(&mut near).await;
        let state = Arc::downgrade(&near.state);
        drop(near);
        tokio::task::yield_now().await;
        assert_eq!(state.strong_count(), 0);
    }

    async fn pair() -> (Socket, TcpStream) {
        tokio::spawn(send_batches());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (Socket::new(near), listener.accept().await.unwrap().0)
    }

    /// Writes until the kernel takes no more.
    async fn fill(socket: &mut Socket) -> Vec<u8> {
        let mut sent = Vec::new();
        while lock(&socket.state).drainer.is_none() {
            let piece = sent.len().to_be_bytes().repeat(499);
            socket.write_all(&piece).await.unwrap();
            sent.extend(piece);
            tokio::task::yield_now().await;
        }
        sent
    }
}
