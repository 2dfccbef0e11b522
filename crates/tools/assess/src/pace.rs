//! Limits the load on a source, and how long it may keep us waiting.

use std::io;
use std::time::{Duration, Instant};

use migrate::Endpoint;
use report::failure::Failure;
use types::with_sources;

/// For a connection, or for the next part of an answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Keeps a source busy with us for at most half of the time: after each batch, it is left alone for as long as that took.
#[derive(Default)]
pub(crate) struct Pace {
    next_batch_at: Option<Instant>,
}

impl Pace {
    pub(crate) async fn run<T>(&mut self, batch: impl Future<Output = T>) -> T {
        if let Some(at) = self.next_batch_at.filter(|at| *at > Instant::now()) {
            tokio::time::sleep_until(at.into()).await;
        }
        let started = Instant::now();
        let result = batch.await;
        self.next_batch_at = Some(Instant::now() + started.elapsed().min(PAUSE_MAX));
        result
    }
}

pub(crate) async fn timed<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silent =
        |_| io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {} s", TIMEOUT.as_secs()));
    tokio::time::timeout(TIMEOUT, step).await.map_err(silent)?
}

pub(crate) fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it answers in another protocol")
}

/// Why the first exchange with a source failed. `scheme` is that of its URLs without TLS.
pub(crate) fn unreachable(endpoint: &Endpoint, scheme: &str, error: &io::Error) -> Failure {
    use io::ErrorKind::{ConnectionReset, InvalidData, Other, TimedOut, UnexpectedEof};
    let failure = Failure::new(format_args!("cannot connect to {endpoint}: {}", cause(error)));
    match (error.kind(), endpoint.is_secure()) {
        (ConnectionReset | InvalidData | Other | TimedOut | UnexpectedEof, false) => {
            failure.next(format_args!("check the address and the port; for TLS, use {scheme}s://"))
        }
        (ConnectionReset | InvalidData | Other | TimedOut | UnexpectedEof, true) => {
            failure.next(format_args!(
                "check --source-cacert, --source-cert and --source-key; without TLS, use {scheme}://"
            ))
        }
        _ => failure.next("check the address and the port"),
    }
}

/// Why a later exchange failed.
pub(crate) fn lost(endpoint: &Endpoint, error: &io::Error) -> Failure {
    Failure::new(format_args!("lost the connection to {endpoint}: {}", cause(error)))
}

fn cause(error: &io::Error) -> String {
    match tls::explain(error) {
        Some(why) => format!("TLS failed: {why}"),
        None if error.kind() == io::ErrorKind::UnexpectedEof => "it closed the connection".to_owned(),
        None => with_sources(error),
    }
}
