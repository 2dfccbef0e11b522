//! What clients send. An operation fails if the server refuses any of its requests.

pub mod http;
pub mod memcached;
pub mod redis;
pub mod zookeeper;

use std::net::SocketAddr;

use rand::random_range;

/// Opens a client's connection.
pub type Connect = fn(SocketAddr) -> anyhow::Result<Operation>;

/// Each call sends one request or a few, and waits for the replies.
pub type Operation = Box<dyn FnMut() -> anyhow::Result<()>>;

/// Low numbers are more frequent, so some keys are hot and others are new.
fn key_number() -> u32 {
    random_range(0..1_u32 << random_range(4..18))
}

/// Most values are small.
fn value() -> String {
    let size_max = match random_range(0..100) {
        0..55 => 16,
        55..97 => 300,
        _ => 5_000,
    };
    "v".repeat(random_range(1..size_max))
}
