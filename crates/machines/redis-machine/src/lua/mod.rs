//! Lua 5.1, sandboxed so that a script does the same on every replica.
//!
//! A script sees no clock, no addresses and no state from earlier scripts. Its limits are counted in instructions and bytes.

mod bit;
mod convert;
mod engine;
mod host;
mod json;
mod legacy;
mod math;
mod meter;
mod msgpack;
mod natives;
mod pack;
mod sandbox;
mod varargs;
mod vm;

pub(crate) use engine::{Engine, Stop};
pub(crate) use host::{Host, HostReply};
pub(crate) use meter::{MEMORY_MAX, Mode};
pub(crate) use natives::sha1_hex;
pub(crate) use vm::{Entry, Invocation, Source};
