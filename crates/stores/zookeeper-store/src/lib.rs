//! The znodes machine on a node: the `zookeeper` model of keyspaces, and a front-end's access to it.
//!
//! Not here: sockets (`zookeeper-port`).

mod export;
mod history;
mod model;
pub mod options;
mod rights;
mod store;
mod timers;

pub use export::file as image_file;
pub use model::{MODEL, ZookeeperModel};
pub use rights::rights_from;
pub use store::Store;
