//! Health checks: `/health` for etcd's tools, `/livez` and `/readyz` for supervisors (`etcd-api.md` §4.11).
//!
//! ```text
//!   /livez                     restart it if this fails           /livez/serializable_read    one check alone
//!   /readyz                    send it no clients if this fails   /readyz?verbose&exclude=linearizable_read
//!   /writable                  ready, and its cluster takes writes: no mirror, and no source that has stopped for one
//! ```

use etcd_machine::AlarmKind;
use http::{Request, Response, StatusCode};
use node::StateFault;
use serving::http::{Body, query_values};

use super::response::{JSON, TEXT, response};
use crate::call::Call;
use crate::context::ServerContext;
use crate::maintenance;

/// One thing that can be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    Keyspaces,
    Writable,
}

pub(super) const LIVEZ: &[Check] = &[Check::SerializableRead];
pub(super) const READYZ: &[Check] = &[
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
    Check::Keyspaces,
];
/// The last check comes after the linearizable read, so it sees every freeze that has been acknowledged.
pub(super) const WRITABLE: &[Check] = &[
    Check::DataCorruption,
    Check::SerializableRead,
    Check::LinearizableRead,
    Check::NonLearner,
    Check::Keyspaces,
    Check::Writable,
];

impl Check {
    /// As etcd calls it, in paths and queries.
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
            Check::Keyspaces => "keyspaces",
            Check::Writable => "writable",
        }
    }

    async fn run(self, context: &ServerContext) -> Result<(), String> {
        match self {
            Check::DataCorruption => {
                if let Some(fault) = context.handle.state_fault() {
                    return Err(fault.to_string());
                }
                let alarms = context
                    .alarms(&etcd_machine::Caller::Server)
                    .map_err(|status| status.message().to_owned())?;
                let is_corrupt = alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
                if is_corrupt { Err("alarm activated: CORRUPT".to_owned()) } else { Ok(()) }
            }
            Check::SerializableRead => {
                context.own_reader().revision().map(drop).map_err(|error| error.to_string())
            }
            Check::LinearizableRead => {
                context.barrier(&Call::internal()).await.map_err(|status| status.message().to_owned())
            }
            Check::NonLearner if context.handle.is_learner() => Err("this member has no vote yet".to_owned()),
            Check::NonLearner => Ok(()),
            Check::Keyspaces => {
                context.config.unready.as_ref().and_then(|why| why.borrow().clone()).map_or(Ok(()), Err)
            }
            Check::Writable if context.handle.defers_writes() => {
                Err("this member asks its cluster's mirrors whether one was promoted".to_owned())
            }
            Check::Writable if context.handle.is_read_only() => {
                Err("this cluster is a mirror, or has stopped writing for one".to_owned())
            }
            Check::Writable => Ok(()),
        }
    }
}

/// The path `base` with all its checks, and the path of each one below it.
pub(super) fn paths(
    base: &'static str,
    all: &'static [Check],
) -> impl Iterator<Item = (String, &'static [Check])> {
    let each = all.chunks(1).map(move |check| (format!("{base}/{}", check[0].name()), check));
    [(base.to_owned(), all)].into_iter().chain(each)
}

/// Does all `checks` but those that the query excludes.
pub(super) async fn run(context: &ServerContext, request: &Request<()>, checks: &[Check]) -> Response<Body> {
    let mut excluded: Vec<&str> = query_values(request, "exclude").collect();
    excluded.extend(context.config.unready.is_none().then_some(Check::Keyspaces.name()));
    let (mut lines, mut is_well) = (String::new(), true);
    for check in checks.iter().filter(|check| !excluded.contains(&check.name())) {
        match check.run(context).await {
            Ok(()) => lines += &format!("[+]{} ok\n", check.name()),
            Err(why) => {
                lines += &format!("[-]{} failed: {why}\n", check.name());
                is_well = false;
            }
        }
    }
    count(context, is_well);
    if !is_well {
        return response(StatusCode::SERVICE_UNAVAILABLE, TEXT, lines);
    }
    let is_verbose = query_values(request, "verbose").next().is_some();
    response(StatusCode::OK, TEXT, if is_verbose { lines + "ok\n" } else { "ok\n".to_owned() })
}

/// `{"health":"true","reason":""}`, with status 503 if it is "false".
pub(super) async fn health(context: &ServerContext, request: &Request<()>) -> Response<Body> {
    let unhealthy = unhealthy(context, request).await;
    count(context, unhealthy.is_none());
    match unhealthy {
        None => response(StatusCode::OK, JSON, r#"{"health":"true","reason":""}"#),
        Some(reason) => {
            let body = format!(r#"{{"health":"false","reason":"{reason}"}}"#);
            response(StatusCode::SERVICE_UNAVAILABLE, JSON, body)
        }
    }
}

async fn unhealthy(context: &ServerContext, request: &Request<()>) -> Option<String> {
    let excluded: Vec<&str> = query_values(request, "exclude").collect();
    let is_serializable = query_values(request, "serializable").next() == Some("true");
    // The serializable check is a liveness probe: a restart would not cure damage, and would interrupt a rebuild.
    match context.handle.state_fault().filter(|_| !is_serializable) {
        Some(StateFault::Damaged(_)) => return Some("STATE DAMAGED".to_owned()),
        Some(StateFault::Rebuilding) => return Some("STATE REBUILDING".to_owned()),
        None => {}
    }
    let names = match context.alarms(&etcd_machine::Caller::Server) {
        Ok(alarms) => alarms.into_iter().map(|alarm| maintenance::name(alarm.kind)),
        Err(status) => return Some(format!("RANGE ERROR:{}", status.message())),
    };
    if let Some(alarm) = names.into_iter().find(|name| !excluded.contains(name)) {
        return Some(format!("ALARM {alarm}"));
    }
    if is_serializable {
        return Check::SerializableRead.run(context).await.err().map(|why| format!("RANGE ERROR:{why}"));
    }
    if let Some(shortage) = budget::withdrawal::cause() {
        return Some(format!("OUT OF {}", shortage.resource.name().to_uppercase()));
    }
    context.wait_for_hand_over().await;
    if context.handle.leader().is_none() {
        return Some("RAFT NO LEADER".to_owned());
    }
    if let Some(waiting) = context.handle.waiting() {
        return Some(crate::catch_up::reason(context, waiting));
    }
    Check::LinearizableRead.run(context).await.err().map(|why| format!("RANGE ERROR:{why}"))
}

fn count(context: &ServerContext, is_well: bool) {
    let metrics = &context.metrics;
    if is_well { &metrics.health_successes } else { &metrics.health_failures }.add(1);
}
