//! A running Redis: its URL and its login.

use std::io;

use backup_files::file::SILENCE_MAX;
use client::Credentials;
use report::failure::Failure;

use super::connection::{Connection, allowed};
use crate::endpoint::Endpoint;

const PORT: u16 = 6379;

/// A Redis server and a login.
#[derive(Clone, Debug)]
pub(super) struct Server(pub(super) Endpoint);

/// The cause in the error of a server that refuses `AUTH`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct LoginRefused(String);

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

impl Server {
    /// Connects and logs in.
    pub(super) async fn connect(&self) -> io::Result<Connection> {
        let mut connection = Connection::new(self.0.connect().await?, SILENCE_MAX);
        if !self.0.login.is_empty() {
            let command: Vec<&[u8]> = [&b"AUTH"[..]]
                .into_iter()
                .chain(self.0.login.iter().map(|part| &part.expose()[..]))
                .collect();
            allowed(connection.call(&command).await)?
                .map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, LoginRefused(why)))?;
        }
        Ok(connection)
    }
}
