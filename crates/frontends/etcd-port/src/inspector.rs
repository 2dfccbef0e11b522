//! Reads the API's metrics and status from inside its process.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use etcd_proto::etcdserverpb as pb;
use futures_util::future::BoxFuture;
use metrics::{Counter, HistogramSnapshot};
use serving::failures::RequestKind;
use serving::health::{Condition, ErrorKind, Report, Requests};
use serving::prometheus::{Collector, Text};
use tonic::Code;

use crate::call::Call;
use crate::context::ServerContext;
use crate::keyspace_contexts::Contexts;
use crate::method::Method;
use crate::{endpoints, maintenance};

const WRITES: [Method; 3] = [Method::Put, Method::DeleteRange, Method::Txn];

/// The codes that are not the client's fault.
const SERVER_ERRORS: [(Code, &str); 5] = [
    (Code::Unavailable, "Unavailable"),
    (Code::DeadlineExceeded, "DeadlineExceeded"),
    (Code::ResourceExhausted, "ResourceExhausted"),
    (Code::Internal, "Internal"),
    (Code::DataLoss, "DataLoss"),
];

/// Finds nothing until an [`Api`](crate::Api) is [attached](crate::Api::attach) to it. As a [`Collector`] it counts the API's requests.
/// The reference is weak because the API owns its collectors.
#[derive(Clone, Debug, Default)]
pub struct Inspector(pub(crate) Arc<OnceLock<Weak<Contexts>>>);

impl Inspector {
    /// The text of `/metrics`.
    pub fn metrics(&self) -> Option<String> {
        Some(endpoints::metrics_page(&self.contexts()?.default))
    }

    /// The answer to `Maintenance.Status`, if the state can be read.
    pub fn status(&self) -> BoxFuture<'_, Option<pb::StatusResponse>> {
        Box::pin(async move {
            maintenance::status(&self.contexts()?.default, Call::internal(), pb::StatusRequest {}).await.ok()
        })
    }

    /// How long writes took, for each kind and keyspace that has had any.
    pub fn write_times(&self) -> Vec<HistogramSnapshot> {
        WRITES.into_iter().flat_map(|method| self.times(method)).collect()
    }

    /// How long reads took, for each keyspace that has had any.
    pub fn read_times(&self) -> Vec<HistogramSnapshot> {
        self.times(Method::Range)
    }

    fn times(&self, method: Method) -> Vec<HistogramSnapshot> {
        let contexts = self.contexts().into_iter().flat_map(|contexts| contexts.all());
        contexts
            .map(|context| context.metrics.rpcs[method as usize].times())
            .filter(|times| times.count > 0)
            .collect()
    }

    fn contexts(&self) -> Option<Arc<Contexts>> {
        self.0.get()?.upgrade()
    }
}

impl Collector for Inspector {
    /// The API writes its own series.
    fn write_metrics(&self, _: &mut Text) {}

    /// The key-value requests in all keyspaces that exist now, and those that are full. `default` has an alarm for that instead.
    fn report_health(&self, report: &mut Report) {
        report.prompt_services.insert(keyspaces::ETCD);
        for context in self.contexts().iter().flat_map(|contexts| contexts.all()) {
            report_failures(&context, report);
            if let Some(other) = context.other.as_ref().filter(|_| context.quota.is_exceeded()) {
                report.add(keyspace_full(&other.group.keyspace));
            }
            for rpc in
                WRITES.iter().chain(&[Method::Range]).map(|method| &context.metrics.rpcs[*method as usize])
            {
                let handled = |code: Code| rpc.handled[code as usize].get();
                for (code, name) in SERVER_ERRORS {
                    report.count_error(keyspaces::ETCD, name, ErrorKind::Server, handled(code));
                }
                report.count_error(
                    keyspaces::ETCD,
                    "Unauthenticated",
                    ErrorKind::Credentials,
                    handled(Code::Unauthenticated),
                );
                report.count(Requests {
                    service: keyspaces::ETCD.to_owned(),
                    count: rpc.took.iter().map(Counter::get).sum(),
                    errors: SERVER_ERRORS.iter().map(|(code, _)| handled(*code)).sum(),
                    seconds: Duration::from_nanos(rpc.took_nanos.get()).as_secs_f64(),
                });
            }
        }
    }
}

fn report_failures(context: &ServerContext, report: &mut Report) {
    let keyspace = context.other.as_ref().map_or(keyspaces::DEFAULT, |other| &other.group.keyspace);
    let kind = |name: &str| RequestKind::named(format!("etcd {name}")).in_keyspace(keyspace);
    let metrics = &context.metrics;
    for (method, rpc) in Method::ALL.iter().zip(&metrics.rpcs) {
        rpc.failures
            .report(report, &|| (kind(&format!("{} requests", method.describe().1)), rpc.started.get()));
    }
    metrics.past_reads.report(report, &|| kind("reads of a given revision"));
    metrics.watches.report(report, &|| kind("watches"));
    metrics.renewals.report(report, &|| kind("renewals of leases"));
}

fn keyspace_full(name: &str) -> Condition {
    let cause = format!("the keyspace {name} is full, and refuses writes");
    let advice = format!(
        "raise its quota with althing keyspace update {name} --quota SIZE, or delete keys and compact"
    );
    Condition::critical("keyspace_full", cause, advice).in_keyspace(name)
}
