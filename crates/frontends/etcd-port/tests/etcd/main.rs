//! The client port as its clients see it: a real node in memory, and real connections. One module a subject; statements of
//! etcd's behaviour are quoted by the section of etcd's API that they belong to (`docs/reference/etcd-compatibility.md` explains the differences).
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

mod admission;
mod auth;
mod common;
mod connections;
mod grpc;
mod kv;
mod lease;
mod limits;
mod maintenance;
mod members;
mod metrics;
mod plain;
mod quota;
mod recipes;
mod restart;
mod tls;
mod walk;
mod watch;
mod withdrawal;
