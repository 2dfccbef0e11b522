//! A link with a rate, made of TCP relays on loopback. All its connections share the rate, each direction apart.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::sockopt::set_socket_recv_buffer_size;

/// What a connection takes ahead of the rate. The default would hide megabytes from its sender.
const BUFFER_BYTES: usize = 128 << 10;
/// Connections take turns in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;
/// Unused time that the link makes up for, so that late threads do not lower its rate.
const BURST: Duration = Duration::from_millis(50);
/// How often a waiting thread looks at the link's state.
const POLL: Duration = Duration::from_millis(20);

/// Dropping it closes its ports and connections.
pub struct NarrowLink(Arc<State>);

struct State {
    bytes_per_second: u64,
    forth: Direction,
    back: Direction,
    is_down: AtomicBool,
}

struct Direction {
    bytes: AtomicU64,
    free_at: Mutex<Instant>,
}

impl NarrowLink {
    /// A link that leads nowhere yet.
    pub fn new(bytes_per_second: u64) -> NarrowLink {
        let idle = || Direction { bytes: AtomicU64::new(0), free_at: Mutex::new(Instant::now()) };
        NarrowLink(Arc::new(State { bytes_per_second, forth: idle(), back: idle(), is_down: false.into() }))
    }

    /// Opens a port that leads over this link to `target`, which is `HOST:PORT`.
    pub fn forward(&self, target: &str) -> anyhow::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        set_socket_recv_buffer_size(&listener, BUFFER_BYTES)?;
        let address = listener.local_addr()?;
        let link = Arc::downgrade(&self.0);
        let target = target.to_owned();
        thread::spawn(move || {
            while link.strong_count() > 0 {
                match listener.accept().ok().zip(link.upgrade()) {
                    Some(((near, _), link)) => {
                        let target = target.clone();
                        thread::spawn(move || link.relay(&near, &target));
                    }
                    None => thread::sleep(POLL),
                }
            }
        });
        Ok(address)
    }

    /// While the link is down, it closes every connection.
    pub fn set_down(&self, is_down: bool) {
        self.0.is_down.store(is_down, Ordering::Relaxed);
    }

    /// The bytes that it has carried to its targets.
    pub fn bytes_forth(&self) -> u64 {
        self.0.forth.bytes.load(Ordering::Relaxed)
    }

    /// The bytes that it has carried from its targets.
    pub fn bytes_back(&self) -> u64 {
        self.0.back.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for NarrowLink {
    fn drop(&mut self) {
        self.set_down(true);
    }
}

impl State {
    fn relay(&self, near: &TcpStream, target: &str) -> io::Result<()> {
        self.check_up()?;
        let far = &TcpStream::connect(target)?;
        set_socket_recv_buffer_size(far, BUFFER_BYTES)?;
        let carry = |from, to: &TcpStream, direction| {
            let how = if self.copy(from, to, direction).is_ok() { Shutdown::Write } else { Shutdown::Both };
            to.shutdown(how)
        };
        thread::scope(|scope| {
            scope.spawn(|| carry(near, far, &self.forth));
            carry(far, near, &self.back)
        })
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream, direction: &Direction) -> io::Result<()> {
        from.set_read_timeout(Some(POLL))?;
        to.set_nodelay(true)?;
        let mut piece = [0; PIECE_BYTES];
        loop {
            self.check_up()?;
            let bytes = match from.read(&mut piece) {
                Ok(0) => return Ok(()),
                Err(error)
                    if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) =>
                {
                    continue;
                }
                read => read?,
            };
            thread::sleep(
                direction.reserve(Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64)),
            );
            direction.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
            to.write_all(&piece[..bytes])?;
        }
    }

    fn check_up(&self) -> io::Result<()> {
        if self.is_down.load(Ordering::Relaxed) { Err(io::ErrorKind::NetworkDown.into()) } else { Ok(()) }
    }
}

impl Direction {
    /// Takes the link's next free `time`, and returns how long it is until its end.
    fn reserve(&self, time: Duration) -> Duration {
        let now = Instant::now();
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        *free_at = (now - BURST).max(*free_at) + time;
        free_at.saturating_duration_since(now)
    }
}
