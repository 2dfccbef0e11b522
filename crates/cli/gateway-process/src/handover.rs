//! Passes a gateway's listening sockets to the process that replaces it. The sockets never close, so no connection is refused.
//!
//! ```text
//!   successor connects to DATA_DIR/handover.sock
//!             ◀── one line of JSON with the addresses, and a descriptor for each
//!   it loads the routes, and begins to accept
//!             ──▶ its process id, and a digest of its routes unless they come from the cluster
//!             ◀── a confirmation, after which the predecessor stops accepting
//!   it takes over handover.sock
//! ```
//!
//! A successor that fails before it sends its id changes nothing.
//!
//! Invariant OneSuccessor: a gateway confirms only the first id, and none once it stops. A successor without a confirmation ends.
//! Invariant NoOlderRoutes: a successor with other routes, from a snapshot that lags, is not confirmed.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, IoSlice, IoSliceMut, Read};
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use report::failure::Failure;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixListener;
use tokio::signal::unix::{SignalKind, signal};

const SOCKET_FILE: &str = "handover.sock";
/// Linux passes at most 253 descriptors in one message.
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(253));
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Follows the line of addresses.
const WILL_CONFIRM: u8 = b'?';
const CONFIRMED: u8 = b'!';
/// In place of a digest.
const FROM_THE_CLUSTER: u64 = 0;
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// Listening sockets, each with the address that its flag gave.
#[derive(Debug, Default)]
pub struct Sockets(Vec<(String, OwnedFd)>);

/// The gateway that this process replaces.
#[derive(Debug)]
pub(super) struct Predecessor(UnixStream);

impl Sockets {
    /// Removes and returns the sockets of `address`.
    pub fn take(&mut self, address: &str) -> Vec<TcpListener> {
        self.0.extract_if(.., |(own, _)| own == address).map(|(_, socket)| socket.into()).collect()
    }

    /// Adds a copy of `socket`.
    ///
    /// # Errors
    /// The system refuses another descriptor.
    pub fn keep(&mut self, address: &str, socket: &TcpListener) -> Result<(), Failure> {
        let copy = socket
            .try_clone()
            .map_err(|error| Failure::new(format_args!("cannot listen on {address}: {error}")))?;
        self.0.push((address.to_owned(), copy.into()));
        Ok(())
    }

    /// Returns the id of the process once it is ready to take them over.
    async fn hand_over(
        &self,
        stream: &mut tokio::net::UnixStream,
        routes_digest: &(dyn Fn() -> u64 + Sync),
    ) -> io::Result<u32> {
        let (addresses, sockets): (Vec<_>, Vec<_>) =
            self.0.iter().map(|(address, socket)| (address, socket.as_fd())).unzip();
        let mut line = format!("{}\n", serde_json::json!(addresses)).into_bytes();
        line.push(WILL_CONFIRM);
        let send_first_byte = || {
            let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !control.push(SendAncillaryMessage::ScmRights(&sockets)) {
                return Err(io::Error::other("there are too many sockets"));
            }
            Ok(rustix::net::sendmsg(&*stream, &[IoSlice::new(&line[..1])], &mut control, SendFlags::empty())?)
        };
        stream.async_io(Interest::WRITABLE, send_first_byte).await?;
        stream.write_all(&line[1..]).await?;
        let pid = stream.read_u32().await?;
        match stream.read_u64().await? {
            theirs if theirs == FROM_THE_CLUSTER || theirs == routes_digest() => Ok(pid),
            _ => Err(io::Error::other("it cannot reach the cluster, and the snapshot has older routes")),
        }
    }

    fn receive(mut stream: &UnixStream) -> io::Result<Sockets> {
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let (mut space, mut line) = ([MaybeUninit::uninit(); CONTROL_BYTES], vec![0]);
        let mut control = RecvAncillaryBuffer::new(&mut space);
        rustix::net::recvmsg(stream, &mut [IoSliceMut::new(&mut line)], &mut control, RecvFlags::empty())?;
        let mut sockets = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                sockets.extend(received);
            }
        }
        sockets.iter().try_for_each(|socket| fcntl_setfd(socket, FdFlags::CLOEXEC))?;
        // Byte by byte, so that what follows the line stays unread.
        while !line.ends_with(b"\n") {
            let mut next = [0];
            stream.read_exact(&mut next)?;
            line.extend(next);
        }
        let addresses: Vec<String> = serde_json::from_slice(&line)?;
        if addresses.len() != sockets.len() {
            return Err(io::Error::other("some sockets did not arrive"));
        }
        Ok(Sockets(addresses.into_iter().zip(sockets).collect()))
    }
}

impl Predecessor {
    /// `None` if no gateway runs with this data directory.
    pub(super) fn find(data_dir: &Path) -> Result<Option<(Predecessor, Sockets)>, Failure> {
        let path = data_dir.join(SOCKET_FILE);
        match UnixStream::connect(&path).and_then(|stream| Ok((Sockets::receive(&stream)?, stream))) {
            Ok((sockets, stream)) => Ok(Some((Predecessor(stream), sockets))),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {
                Ok(None)
            }
            Err(error) => {
                Err(Failure::new(format_args!("cannot take over the sockets at {}: {error}", path.display())))
            }
        }
    }

    /// Tells it to drain, and returns whether this process is its successor. `snapshot_digest` is `None` if the routes are current.
    pub(super) async fn dismiss(self, snapshot_digest: Option<u64>) -> bool {
        let mut answer = Vec::new();
        let exchange = async {
            self.0.set_nonblocking(true)?;
            let mut stream = tokio::net::UnixStream::from_std(self.0)?;
            stream.write_u32(std::process::id()).await?;
            stream.write_u64(snapshot_digest.unwrap_or(FROM_THE_CLUSTER)).await?;
            stream.read_to_end(&mut answer).await
        };
        // The answer counts even if the connection ends badly after it.
        exchange.await.ok();
        answer == [WILL_CONFIRM, CONFIRMED]
    }
}

/// Offers `sockets` to successors. The future gives the id of the one that took them over; dropping it closes these copies.
pub(super) fn offer(
    data_dir: &Path,
    sockets: Sockets,
    is_successor: bool,
    routes_digest: Box<dyn Fn() -> u64 + Send + Sync>,
) -> impl Future<Output = u32> + use<> {
    let path = data_dir.join(SOCKET_FILE);
    let listener = listen(&path, is_successor)
        .inspect_err(|error| tracing::warn!(%error, "--replace and SIGUSR2 will not work: cannot listen on {}", path.display()));
    async move {
        let Ok(listener) = listener else { return std::future::pending().await };
        // Side by side, so that a frozen successor blocks no other. After a time-out, a slow one could not dismiss this gateway.
        let mut handovers =
            FuturesUnordered::<BoxFuture<'_, io::Result<(u32, tokio::net::UnixStream)>>>::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                Some(outcome) = handovers.next() => {
                    match outcome {
                        Ok((pid, mut stream)) => {
                            match stream.write_u8(CONFIRMED).await {
                                Ok(()) => return pid,
                                Err(error) => tracing::warn!(%error, "a new gateway has ended early, so this one goes on"),
                            }
                        }
                        Err(error) => tracing::warn!(%error, "a new gateway did not take over, so this one goes on"),
                    }
                    continue;
                }
            };
            match accepted {
                Ok((mut stream, _)) => {
                    let (sockets, routes_digest) = (&sockets, &*routes_digest);
                    handovers.push(Box::pin(async move {
                        Ok((sockets.hand_over(&mut stream, routes_digest).await?, stream))
                    }));
                }
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }
}

fn listen(path: &Path, is_successor: bool) -> io::Result<UnixListener> {
    if !is_successor && UnixStream::connect(path).is_ok() {
        return Err(io::Error::other("another gateway runs with this data directory"));
    }
    // The file gets its name only when nobody else can connect to it.
    let draft = path.with_extension("new");
    fs::remove_file(&draft)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    let listener = UnixListener::bind(&draft)?;
    fs::set_permissions(&draft, Permissions::from_mode(0o600))?;
    fs::rename(&draft, path)?;
    Ok(listener)
}

/// At each SIGUSR2, starts this program again with `--replace`, from the file that its name leads to by then.
pub(super) fn restart_on_signal(has_replace_flag: bool) -> impl Future<Output = Infallible> {
    let signals = signal(SignalKind::user_defined2())
        .inspect_err(|error| tracing::warn!(%error, "cannot listen for SIGUSR2"));
    async move {
        if let Ok(mut signals) = signals {
            while signals.recv().await.is_some() {
                tracing::info!("SIGUSR2: starting a successor");
                std::thread::spawn(move || run_successor(has_replace_flag));
            }
        }
        std::future::pending().await
    }
}

fn run_successor(has_replace_flag: bool) {
    let mut args = std::env::args_os();
    let program = args.next().unwrap_or_default();
    match Command::new(&program).args(args).args((!has_replace_flag).then_some("--replace")).status() {
        Ok(status) if status.success() => {}
        Ok(status) => tracing::warn!("the successor has failed: {status}"),
        Err(error) => tracing::warn!(%error, "cannot start {}", program.display()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_successor_gets_the_same_socket_and_one_that_fails_changes_nothing() {
        let (dir, socket) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        assert!(Predecessor::find(dir.path()).unwrap().is_none());
        let mut own = Sockets::default();
        own.keep("web", &socket).unwrap();
        let successor = tokio::spawn(offer(dir.path(), own, false, Box::new(|| 7)));
        let waiting_client = std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap();
        drop(socket);

        drop(find(dir.path()).await);
        assert!(!find(dir.path()).await.0.dismiss(Some(6)).await, "its snapshot has other routes");
        let (late, _) = find(dir.path()).await;
        let ((one, mut sockets), (other, _)) = (find(dir.path()).await, find(dir.path()).await);
        let (is_one, is_other) = tokio::join!(one.dismiss(Some(7)), other.dismiss(None));
        assert!(is_one != is_other && !late.dismiss(None).await);
        assert_eq!(sockets.take("web").remove(0).accept().unwrap().1, waiting_client.local_addr().unwrap());
        assert_eq!(successor.await.unwrap(), std::process::id());
    }

    #[tokio::test]
    async fn a_gateway_that_is_stopped_meanwhile_has_no_successor() {
        let dir = tempfile::tempdir().unwrap();
        let running = tokio::spawn(offer(dir.path(), Sockets::default(), false, Box::new(|| 7)));
        let (predecessor, _) = find(dir.path()).await;
        running.abort();
        assert!(!predecessor.dismiss(None).await);
    }

    async fn find(data_dir: &Path) -> (Predecessor, Sockets) {
        let data_dir = data_dir.to_owned();
        tokio::task::spawn_blocking(move || Predecessor::find(&data_dir).unwrap().unwrap()).await.unwrap()
    }
}
