//! The commands' side of eventually consistent keyspaces: their options, and `get`, `put` and `del`.

pub mod keys;
mod options;

pub use options::EventualOptions;
pub use client::eventual::Target;
