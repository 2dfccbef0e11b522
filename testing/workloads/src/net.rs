//! Connections that give up on a member which stands still, so that the client moves on.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::time::Duration;

use cluster::{http, redis};
use serde_json::Value;
use types::sync::lock;

const TIMEOUT: Duration = Duration::from_secs(8);

static TOKEN: Mutex<Option<String>> = Mutex::new(None);
static TUNNELS: Mutex<BTreeMap<SocketAddr, SocketAddr>> = Mutex::new(BTreeMap::new());

/// Sets a token of `root`, with which this process's later connections log in. Clients of gRPC stay anonymous.
pub fn set_token(token: Option<String>) {
    *lock(&TOKEN) = token;
}

/// What [`set_token`] has set.
pub fn token() -> Option<String> {
    lock(&TOKEN).clone()
}

/// From now on, this process's workloads reach each of these addresses through the local tunnel that it is mapped to.
pub fn set_tunnels(tunnels: BTreeMap<SocketAddr, SocketAddr>) {
    *lock(&TUNNELS) = tunnels;
}

/// Where to connect in order to reach `address`.
pub(crate) fn route(address: SocketAddr) -> SocketAddr {
    lock(&TUNNELS).get(&address).copied().unwrap_or(address)
}

/// Connects, with a time-out for that and for reads.
pub fn connect(address: SocketAddr) -> anyhow::Result<TcpStream> {
    connect_with(address, TIMEOUT)
}

pub(crate) fn connect_with(address: SocketAddr, timeout: Duration) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&route(address), timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    Ok(stream)
}

/// A Redis connection that has logged in.
pub fn redis(address: SocketAddr) -> anyhow::Result<redis::Connection> {
    let mut connection = redis_over(connect(address)?)?;
    if token().is_none() && route(address) != address {
        // A tunnel accepts before it has reached the member. Clients that time their commands need an established connection.
        connection.send_lines(&["ping"])?;
        connection.read()?;
    }
    Ok(connection)
}

pub(crate) fn redis_over(stream: TcpStream) -> anyhow::Result<redis::Connection> {
    let mut connection = redis::Connection::over(stream);
    if let Some(token) = token() {
        connection.call(&format!("auth {token}"))?;
    }
    Ok(connection)
}

/// One request to a member's client port.
pub fn request(member: SocketAddr, target: &str, body: &str) -> anyhow::Result<http::Response> {
    http::request(connect(member)?, target, &authorization(), body)
}

/// One request, which must be answered with 200.
pub fn json(address: SocketAddr, target: &str, body: &Value) -> anyhow::Result<Value> {
    http::json_over(connect(address)?, target, &authorization(), body)
}

pub(crate) fn authorization() -> String {
    token().map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default()
}
