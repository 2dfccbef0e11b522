//! A blocking HTTP/1.1 client that never retries, so that every failure shows.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, ensure};

const TIMEOUT: Duration = Duration::from_secs(60);

/// One kept-alive connection to a loopback port.
pub struct Connection(BufReader<TcpStream>);

/// A response with a `Content-Length`, or without a body.
#[derive(Debug)]
pub struct Response {
    /// Its status.
    pub status: u16,
    /// Its header lines, in lower case.
    pub head: String,
    /// Its body.
    pub body: String,
}

impl Connection {
    /// # Errors
    /// Nobody listens.
    pub fn open(port: u16) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Connection(BufReader::with_capacity(1024, stream)))
    }

    /// Sends a request for the host `web.test`. `target` is a method and a path; each line of `headers` ends in CRLF.
    ///
    /// # Errors
    /// The connection breaks.
    pub fn send(&mut self, target: &str, headers: &str, body: &str) -> anyhow::Result<Response> {
        let request = format!(
            "{target} HTTP/1.1\r\nHost: web.test\r\nContent-Length: {}\r\n{headers}\r\n{body}",
            body.len()
        );
        self.0.get_mut().write_all(request.as_bytes())?;
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(self.0.read_line(&mut head)? > 0, "the connection closed before the response");
        }
        head.make_ascii_lowercase();
        let status = head.split(' ').nth(1).context("no status")?.parse()?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
        let mut body = vec![0; length.parse()?];
        self.0.read_exact(&mut body)?;
        Ok(Response { status, head, body: String::from_utf8(body)? })
    }

    /// Sends bytes through a tunnel to an echo server.
    ///
    /// # Errors
    /// They do not come back.
    pub fn echo(&mut self, text: &str) -> anyhow::Result<()> {
        self.0.get_mut().write_all(text.as_bytes())?;
        let mut back = vec![0; text.len()];
        self.0.read_exact(&mut back)?;
        ensure!(back == text.as_bytes(), "the echo differs");
        Ok(())
    }
}

/// One request on a connection of its own.
///
/// # Errors
/// The connection fails, or the status is not 200.
pub fn call(port: u16, target: &str, body: &str) -> anyhow::Result<String> {
    let response = Connection::open(port)?.send(target, "", body)?;
    ensure!(response.status == 200, "{target}: {} {}", response.status, response.body);
    Ok(response.body)
}
