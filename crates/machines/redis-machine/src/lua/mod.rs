//! Lua 5.1, sandboxed so that a script does the same on every replica.
//!
//! A script sees no clock, no addresses and no state from earlier scripts. Its limits are counted in instructions and bytes.

mod convert;
mod engine;
mod json;
mod keys;
mod math;
mod meter;
mod msgpack;
mod natives;
mod pack;
mod pattern;
mod strings;
mod vm;

pub(crate) use engine::{Engine, Stop};
pub(crate) use meter::{MEMORY_MAX, Mode};
pub(crate) use natives::sha1_hex;
pub(crate) use vm::{Entry, Host, HostReply, Invocation, Source};
