//! The store as its users see it: entries in, answers, events and reads out. One module a subject; statements
//! of etcd's behaviour are quoted by the section of etcd's API that they belong to: 4.3 headers and revisions,
//! 4.4 KV, 4.5 Watch, 4.6 Lease (`docs/reference/etcd-compatibility.md` explains the differences).
#![allow(clippy::unwrap_used)]

mod acl;
mod alarm;
mod apply;
mod auth;
mod backup;
mod branches;
mod checkpoint;
mod cluster;
mod codec;
mod compaction;
mod cost;
mod counts;
mod credentials;
mod format;
mod generate;
mod harness;
mod hash;
mod import;
mod large_deletes;
mod layout;
mod lease;
mod lease_checkpoints;
mod limits;
mod listing;
mod model;
mod model_test;
mod observed;
#[cfg(development)]
mod planted;
mod put;
mod range;
mod reader;
mod revisions;
mod scopes;
mod txn;
mod usage;
mod watch;
