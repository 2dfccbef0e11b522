//! Keyspaces that speak Redis' protocol.

mod keys;
mod structures;

pub use keys::RedisKeys;
pub use structures::Structures;
