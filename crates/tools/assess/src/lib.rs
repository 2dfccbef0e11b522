//! Examines a running Redis, etcd, ZooKeeper, Consul or memcached, and compares it with a keyspace.
//!
//! ```text
//!   source ──▶ one module for each system ──┬──▶ Assessment (findings, sizing, plan) ──▶ print, or import
//!                                           └──▶ compare: one pass, then rechecks of what differed
//! ```
//!
//! Invariants:
//! - OnlyReads: nothing that is sent to a source changes its data. One batch is under way at a time, and a pause follows it (`pace`).
//! - NoValues: a report has names, counts and sizes. It has no value, password or token, and no refusal that could repeat one.
//! - AsksTheServer: what Althing lacks comes from the server's own tables and parsers, or from running a request on a state machine in
//!   this process (`rehearsal`). The few lists here that restate its behaviour are tested against it.
//! - ReadyHasRun: a Redis is called ready only after the import's own code has read from it, and has reconnected once.
//! - OnePlan: an import applies the plan that a report shows, read by the same code.
//! - SilenceIsNoApproval: whatever was not examined is named, and a verdict covers only the rest.
//!
//! Not here: flags, and the copying of data (`migrate`).

mod assessment;
mod compare;
mod consul;
mod etcd;
mod guard;
mod import;
mod memcached;
mod pace;
mod print;
mod redis;
mod rehearsal;
mod sizing;
mod source;
mod zookeeper;

use std::sync::Arc;
use std::time::Duration;

use client::{Client, Credentials};
use futures_util::future::LocalBoxFuture;
use report::failure::{self, Failure, Outcome};
use report::output;

use self::assessment::Assessment;
pub use self::redis::Baseline;
use self::source::Source;

/// How to assess.
#[derive(Clone, Default)]
pub struct Options {
    /// The certificates for the source, and its login unless the URL has one.
    pub credentials: Arc<Credentials>,
    /// The keyspace in the suggested commands, if it is not the usual one.
    pub keyspace: Option<String>,
    /// How long to sample the source's traffic.
    pub watch: Option<Duration>,
}

/// Examines a source and prints the report. The exit code is 0 for "ready", 3 for "blocked" and 1 for "failed".
///
/// # Errors
/// `source` names no running system, or standard output cannot be written.
pub fn assess<'a>(source: &'a str, options: &'a Options, as_json: bool) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let source = Source::parse(source, &options.credentials)?;
        let mut assessment = Assessment::new(source.system(), source.address());
        examine(&source, options, &mut assessment).await;
        if as_json {
            output::json(&print::json(&assessment))?
        } else {
            output::line(print::text(&assessment))?
        };
        failure::exit_with(assessment.verdict().exit_code())
    })
}

/// Readies the cluster for the import of a running source: warns of its findings, and applies the plan of a Redis. Does nothing for a file.
/// For a Redis, it returns what to check when the import has ended.
///
/// # Errors
/// The source is protected and the cluster would not be, or the plan cannot be read or applied.
pub fn prepare<'a>(
    client: &'a Client,
    source: &'a str,
    options: &'a Options,
) -> LocalBoxFuture<'a, Result<Option<Baseline>, Failure>> {
    Box::pin(async move {
        // An import from Redis ignores certificates that do not apply, which `Source::parse` refuses.
        let source = match migrate::is_redis_url(source) {
            true => Ok(Source::Redis(migrate::redis_endpoint(source, &options.credentials)?)),
            false => Source::parse(source, &options.credentials),
        };
        let Ok(source) = source else { return Ok(None) };
        // The plan or the import reports a source that cannot be read.
        let baseline = match &source {
            Source::Redis(endpoint) => Baseline::read(endpoint).await.ok(),
            _ => None,
        };
        import::prepare(client, &source, options).await.map(|()| baseline)
    })
}

/// Compares a source with the client's keyspace, and prints the result. The exit code is 0 for "same", 3 for "different" and 4 for
/// "incomplete".
///
/// # Errors
/// One side cannot be read, or the system cannot be compared.
pub fn compare<'a>(
    client: &'a Client,
    source: &'a str,
    credentials: &'a Arc<Credentials>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let source = Source::parse(source, credentials)?;
        let mut sides: Box<dyn compare::Sides + '_> = match &source {
            Source::Redis(endpoint) => Box::new(self::redis::Sides::open(endpoint, client).await?),
            Source::Etcd(etcd) => Box::new(self::etcd::Sides::open(etcd, client).await?),
            Source::Zookeeper(endpoint) => Box::new(zookeeper::Sides { source: endpoint, ours: client }),
            Source::Consul(consul) => Box::new(consul::Sides::open(consul, client).await?),
            Source::Memcached(_) => {
                return Err(Failure::new(
                    "memcached cannot be compared: nothing copies its items, and reading them would change which it evicts",
                )
                .next("compare the hit ratios in `stats` of both sides"));
            }
        };
        compare::run(&mut *sides).await?.print(source.system(), &source.address(), client.json)
    })
}

async fn examine(source: &Source, options: &Options, assessment: &mut Assessment) {
    let result = match source {
        Source::Redis(endpoint) => {
            self::redis::examine(endpoint, options, assessment).await.map(|plan| assessment.plan = Some(plan))
        }
        Source::Etcd(etcd) => self::etcd::examine(etcd, options, assessment).await,
        Source::Zookeeper(endpoint) => zookeeper::examine(endpoint, options, assessment).await,
        Source::Consul(consul) => consul::examine(consul, options, assessment).await,
        Source::Memcached(endpoint) => self::memcached::examine(endpoint, options, assessment).await,
    };
    assessment.errors.extend(result.err());
}
