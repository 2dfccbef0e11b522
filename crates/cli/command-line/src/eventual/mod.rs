//! The commands' side of eventually consistent keyspaces: their options, and `get`, `put` and `del`.

pub mod keys;
mod options;

pub use client::eventual::Target;
pub use options::EventualOptions;
