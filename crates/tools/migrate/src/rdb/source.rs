//! Fetches the RDB file of a running Redis, as a replica would: by `SYNC`.

use std::io;

use backup_files::file::{SILENCE_MAX, bytes_bar};
use client::Credentials;
use redis_machine::Output;
use serving::Stream;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::dump::Dump;
use crate::endpoint::Endpoint;
use report::failure::Failure;

const PORT: u16 = 6379;
const LINE_LEN_MAX: u64 = 4096;
const READ_BYTES: u64 = 256 << 10;

/// A Redis server and a login.
#[derive(Clone, Debug)]
pub(super) struct Server(pub(super) Endpoint);

pub(super) struct Connection(pub(super) BufReader<Box<dyn Stream>>);

/// Whether `source` names a Redis server.
pub fn is_url(source: &str) -> bool {
    source.starts_with("redis://") || source.starts_with("rediss://")
}

/// The server that a `redis://` or `rediss://` URL names.
///
/// # Errors
/// As for [`Endpoint::of_url`].
pub fn endpoint(url: &str, credentials: &Credentials) -> Result<Endpoint, Failure> {
    Endpoint::of_url(url, "redis", PORT, credentials)
}

/// No message repeats the URL, which may hold a password.
pub(super) async fn fetch(url: &str, credentials: &Credentials) -> Result<Dump, Failure> {
    let server = Server(endpoint(url, credentials)?);
    let name = server.0.to_string();
    let bytes = server.download().await.map_err(|error| {
        Failure::new(format_args!("cannot fetch the data of {name}: {error}"))
            .next("check the URL, or import an RDB file of that server")
    })?;
    Dump::parse(bytes, &format!("the data of {name}"))
}

impl Server {
    async fn download(&self) -> io::Result<Vec<u8>> {
        let mut connection = self.connect().await?;
        if connection.is_cluster().await? {
            return Err(io::Error::other(
                "it is a node of a Redis Cluster, and has only a part of the keys; --follow copies all",
            ));
        }
        let header = connection.call(&[b"SYNC"]).await?;
        connection.read_bulk(&header).await
    }

    /// Connects and logs in.
    pub(super) async fn connect(&self) -> io::Result<Connection> {
        let mut connection = Connection(BufReader::new(self.0.connect().await?));
        if !self.0.login.is_empty() {
            let command: Vec<&[u8]> =
                [&b"AUTH"[..]].into_iter().chain(self.0.login.iter().map(Vec::as_slice)).collect();
            connection.call(&command).await?;
        }
        Ok(connection)
    }
}

impl Connection {
    pub(super) async fn is_cluster(&mut self) -> io::Result<bool> {
        Ok(self.text(&[b"INFO", b"cluster"]).await?.contains("cluster_enabled:1"))
    }

    /// Runs a command that answers with a bulk string.
    pub(super) async fn text(&mut self, command: &[&[u8]]) -> io::Result<String> {
        let header = self.call(command).await?;
        Ok(String::from_utf8_lossy(&self.read_bulk(&header).await?).into_owned())
    }

    /// Returns the first line of the reply.
    pub(super) async fn call(&mut self, command: &[&[u8]]) -> io::Result<String> {
        self.send(command).await?;
        self.read_line(command[0]).await
    }

    pub(super) async fn send(&mut self, command: &[&[u8]]) -> io::Result<()> {
        let mut request = Output::new(false);
        request.bulks(command.iter().copied());
        self.0.write_all(&request.bytes).await?;
        self.0.flush().await
    }

    /// Skips the empty lines that come while the server writes its file.
    pub(super) async fn read_line(&mut self, command: &[u8]) -> io::Result<String> {
        loop {
            let mut line = String::new();
            if timed((&mut self.0).take(LINE_LEN_MAX).read_line(&mut line)).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            match line.trim_end() {
                "" => {}
                error if error.starts_with('-') => {
                    // The refusal of an unknown command repeats its arguments, which may be a password.
                    let why = error[1..].split(", with args").next().unwrap_or_default();
                    return Err(io::Error::other(format!("it refuses {}: {why}", command.escape_ascii())));
                }
                reply => return Ok(reply.to_owned()),
            }
        }
    }

    pub(super) async fn read_bulk(&mut self, header: &str) -> io::Result<Vec<u8>> {
        let len = header.strip_prefix('$').and_then(|len| len.parse::<u64>().ok());
        let len = len.ok_or_else(|| io::Error::other("it does not answer like Redis"))?;
        let (mut bytes, bar) = (Vec::new(), bytes_bar());
        while bar.position() < len {
            let wanted = (len - bar.position()).min(READ_BYTES);
            match timed((&mut self.0).take(wanted).read_to_end(&mut bytes)).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => bar.inc(count as u64),
            }
        }
        bar.finish_and_clear();
        Ok(bytes)
    }
}

async fn timed<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::time::timeout(SILENCE_MAX, step).await?
}
