//! Backups of keyspaces, and imports from etcd, Redis and ZooKeeper.

mod eventual;
mod file;
mod import;
mod rdb;
mod znode_image;

pub use import::cluster::save as save_all;
pub use import::{ImportOptions, run as import, save, status};
