#![doc = include_str!("../README.md")]
//!
//! ## Where to start
//!
//! | To | Use |
//! |---|---|
//! | Choose endpoints, log in, or use TLS | [`Builder`] |
//! | Let one process at a time do something | [`Client::lock`] |
//! | Elect a leader | [`Client::campaign`], [`Client::leader`], [`Client::observe`] |
//! | Change several stores and publish messages atomically | [`Client::begin`] |
//! | Repeat a transaction safely | [`Begin::transact`], [`Begin::once`], [`Client::submit`] |
//! | Let another service take part | [`Transaction::share`], [`Client::join`] |
//! | Learn how an unanswered commit ended | [`Client::resolve`] |
//! | Be found by the gateway, DNS and Consul's clients | [`Client::register`] |
//! | Continue a trace | [`Client::with_traceparent`] |
//!
//! ## Dropping and cancelling
//!
//! Every future of this crate may be dropped at any point, as `select!` and `timeout` do.
//!
//! | Dropped | Effect |
//! |---|---|
//! | A [`Lock`], or the wait for one | The lock is released, or the request leaves the queue |
//! | A [`Transaction`], or a [`Joined`] part of one | It aborts |
//! | An unfinished step of a transaction | The transaction can no longer commit |
//! | An unfinished [`Transaction::commit`] | It aborts, **unless the cluster has decided already**; [`Client::resolve`] tells |
//! | A [`Savepoint`] | The work since the savepoint is undone |
//! | A [`Registration`], or the wait for one | The instance is deregistered |
//!
//! A task on the Tokio runtime does this cleanup. If the runtime ends first or no member answers, the cluster cleans up after the
//! TTL or time-out. So before `main` returns, drop these values and await [`Client::close`].
//!
//! Renewals are tasks too, so a program that blocks its runtime for two thirds of a TTL can lose its locks.
//! Failures in the background are logged with [`tracing`](https://docs.rs/tracing).

mod background;
mod builder;
mod client;
mod election;
mod endpoints;
mod error;
mod etcd;
mod lock;
mod pools;
mod registry;
mod request;
mod tls;
mod transaction;

pub use builder::Builder;
pub use client::Client;
pub use election::{Campaign, Leader, Leaders};
pub use error::{AbortKind, Error, NotGranted, Result};
pub use lock::{Acquire, Lock, LockKind};
pub use registry::{Register, Registration};
#[cfg(any(feature = "postgres", feature = "mysql"))]
pub use transaction::sql::{Database, Isolation};
pub use transaction::{Begin, Committed, Joined, Key, Message, Outcome, Savepoint, Transaction, outside};
