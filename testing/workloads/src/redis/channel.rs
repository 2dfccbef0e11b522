//! A pub/sub channel as a feed.

use std::net::SocketAddr;

use cluster::redis::Connection;

use crate::freshness::Feed;
use crate::net;

/// A channel in the keyspace with this name.
pub struct Channel(pub &'static str);

impl Feed for Channel {
    /// With the highest number that it has received.
    type Listener = (Connection, u64);

    fn port(&self) -> &str {
        self.0
    }

    fn write(&self, member: SocketAddr, number: u64) -> anyhow::Result<u64> {
        net::redis(member)?.call(&format!("publish feed {number}")).map(|_| number)
    }

    fn listen(&self, member: SocketAddr) -> anyhow::Result<Self::Listener> {
        let mut connection = net::redis(member)?;
        connection.call("subscribe feed")?;
        Ok((connection, 0))
    }

    fn latest(&self, (connection, highest): &mut Self::Listener) -> anyhow::Result<u64> {
        connection.send_lines(&["ping"])?;
        while let Some(number) = connection.read_text()?.strip_prefix("message feed ") {
            *highest = number.parse::<u64>()?.max(*highest);
        }
        Ok(*highest)
    }
}
