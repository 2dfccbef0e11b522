//! Connections that give up on a member which stands still, so that the client moves on.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use cluster::{http, redis};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(8);

/// Connects, with a time-out for that and for reads.
pub fn connect(address: SocketAddr) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

pub(crate) fn redis(address: SocketAddr) -> anyhow::Result<redis::Connection> {
    connect(address).map(redis::Connection::over)
}

/// One request, which must be answered with 200.
pub fn json(address: SocketAddr, target: &str, body: &Value) -> anyhow::Result<Value> {
    http::json_over(connect(address)?, target, body)
}
