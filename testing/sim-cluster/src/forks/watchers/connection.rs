//! One watching client: the members that it knows, its copy, and connections that may be silent for as long as their member lives.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use nix::sys::socket::{setsockopt, sockopt};
use types::sync::lock;

/// Short, so that a client is back before the operator has restored anything.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// When keep-alive probes give a member up that has lost its power.
const KEEPALIVE_TIMEOUT_MS: u32 = 1_000;
/// How often a waiting client looks whether it was stopped or redirected.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What a watcher's thread shares with the checker.
pub struct Client {
    /// Empty once it is stopped.
    members: Mutex<Vec<SocketAddr>>,
    next: AtomicUsize,
    copy: Mutex<String>,
}

/// A read waits until data comes, the connection breaks, or its member is no longer the client's.
pub struct Connection<'a> {
    client: &'a Client,
    pub member: SocketAddr,
    pub stream: TcpStream,
}

impl Client {
    pub fn new(members: Vec<SocketAddr>, first: usize) -> Client {
        Client { members: Mutex::new(members), next: first.into(), copy: Mutex::default() }
    }

    pub fn copy(&self) -> String {
        lock(&self.copy).clone()
    }

    pub fn set_copy(&self, copy: String) {
        *lock(&self.copy) = copy;
    }

    pub fn redirect(&self, members: Vec<SocketAddr>) {
        *lock(&self.members) = members;
    }

    pub fn stop(&self) {
        self.redirect(Vec::new());
    }

    pub fn knows(&self, member: SocketAddr) -> bool {
        lock(&self.members).contains(&member)
    }

    /// Gives `converse` one connection after the other until the client is stopped. After a failure it tries the next member.
    pub fn run(&self, converse: &mut dyn FnMut(Connection<'_>) -> anyhow::Result<()>) {
        while let Some(member) = self.member() {
            if self.connect(member).and_then(&mut *converse).is_err() {
                self.next.fetch_add(1, Ordering::Relaxed);
                sleep(RETRY_DELAY);
            }
        }
    }

    fn member(&self) -> Option<SocketAddr> {
        let members = lock(&self.members);
        self.next.load(Ordering::Relaxed).checked_rem(members.len()).map(|index| members[index])
    }

    fn connect(&self, member: SocketAddr) -> anyhow::Result<Connection<'_>> {
        let stream = TcpStream::connect_timeout(&member, CONNECT_TIMEOUT)?;
        setsockopt(&stream, sockopt::KeepAlive, &true)?;
        setsockopt(&stream, sockopt::TcpUserTimeout, &KEEPALIVE_TIMEOUT_MS)?;
        stream.set_read_timeout(Some(CHECK_INTERVAL))?;
        Ok(Connection { client: self, member, stream })
    }
}

impl<'a> Connection<'a> {
    /// Sends a request of HTTP/1.0, whose body then comes as it is. Returns the response's head, in lower case, and that body.
    pub fn request(
        mut self,
        target: &str,
        body: &str,
    ) -> anyhow::Result<(String, BufReader<Connection<'a>>)> {
        let request =
            format!("{target} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        self.stream.write_all(request.as_bytes())?;
        let (mut head, mut reader) = (String::new(), BufReader::new(self));
        while !head.ends_with("\r\n\r\n") {
            ensure!(reader.read_line(&mut head)? > 0, "the connection closed before the response");
        }
        Ok((head.to_ascii_lowercase(), reader))
    }
}

impl Read for Connection<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.client.knows(self.member) {
            match self.stream.read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
        Err(ErrorKind::ConnectionAborted.into())
    }
}
