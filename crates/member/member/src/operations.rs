//! Records the requests to the services' routes, and lists the recent requests of the whole cluster.

use std::sync::Arc;
use std::time::Duration;

use api_types::operations::{Grouping, OperationListing, PATH, UnreachableMember};
use http::Request;
use rpc::{Codec, Method};
use service_kit::{ApiError, Identity, Route, json};
use serving::http::Body;
use serving::prometheus::{Collector, Text};
use serving::requests::{self, Part, Query};
use serving::routes::{Access, Operation, Outcome, RouteMeters, Schema, handler};
use sim_hooks::reached;

use crate::{Context, Setup};

const PART: Method<Query, Part> = Method::new("operations.part", Codec::JSON, Codec::JSON);

/// Below the dashboard's time-out, so that one silent member does not hide the others.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);

/// A listing names the users, addresses and traces of all teams.
const ACCESS: Access = Access::Role(service_kit::MONITORING_ROLE);

/// Where Consul's API is. The registry serves it, but its clients know it as a protocol of its own.
const CONSUL_PATH: &str = "/v1/";

struct Series;

/// Records the requests to the routes from position `first` on as those of `service`.
pub(crate) fn record_routes(setup: &mut Setup, first: usize, service: &'static str) {
    let routes = setup.routes.split_off(first).into_iter();
    let (of_consul, own): (Vec<_>, Vec<_>) =
        routes.partition(|route| service == "registry" && route.path.starts_with(CONSUL_PATH));
    for (mut routes, protocol) in [(own, service), (of_consul, "consul")] {
        if !routes.is_empty() {
            let meters = RouteMeters::attach(&mut routes, protocol, service, Identity::name);
            setup.add(routes, meters);
        }
    }
}

pub(crate) fn start(context: &Context, setup: &mut Setup) {
    let host = &context.host;
    host.spawn(serving::supervise("intervals of requests", (), |()| requests::run()));
    host.serve_peers(&PART, async |query| {
        own_part(query).await.map_err(|_| rpc::Declined::new("its listing has failed"))
    });
    let operation =
        Operation::new("member", "listOperations", "List the cluster's recent requests by total time")
            .query("by", Schema::of::<Grouping>(), "What one row stands for. The default is `operation`.")
            .query("seconds", Schema::INTEGER, "How far to look back: 1 to 300. The default is 60.")
            .query("protocol", Schema::STRING, "Only this protocol or service.")
            .query("keyspace", Schema::STRING, "Only this keyspace.")
            .query("operation", Schema::STRING, "Only this operation.")
            .query(
                "client",
                Schema::STRING,
                "Only clients with this name, this address, or this `NAME@ADDRESS`.",
            )
            .response(200, "The sums of the members that answered.", Schema::of::<OperationListing>());
    setup.add(vec![Route::get(PATH, ACCESS, Some(operation), handler(context, list))], Arc::new(Series));
}

async fn list(context: Context, _: Identity, request: Request<Body>) -> Outcome {
    let query = Query::of_request(&request)?;
    let (own, peers) =
        tokio::join!(own_part(query.clone()), context.host.ask_peers(&PART, &query, PEER_TIMEOUT));
    let mut parts = vec![(context.config.members.name.clone(), own.map_err(ApiError::unavailable)?)];
    let mut unreachable = Vec::new();
    for peer in peers {
        // A member that has never started has no name yet.
        let member = if peer.name.is_empty() { format!("{:x}", peer.id) } else { peer.name };
        match peer.answer {
            Ok(part) => parts.push((member, part)),
            Err(error) => {
                reached!("a listing of operations lacks a member");
                let error = match error.cause() {
                    rpc::Cause::Declined => "it is starting or stopping".to_owned(),
                    cause => cause.to_string(),
                };
                unreachable.push(UnreachableMember { member, error });
            }
        }
    }
    let listing =
        serving::spawn_blocking(move || requests::list(parts)).await.map_err(ApiError::unavailable)?;
    Ok(json::ok(&OperationListing { unreachable, ..listing }))
}

/// It may merge tens of thousands of rows, which would hold up the clients of a runtime's thread.
async fn own_part(query: Query) -> Result<Part, String> {
    serving::spawn_blocking(move || requests::part(&query)).await.map_err(|error| error.to_string())
}

impl Collector for Series {
    fn write_metrics(&self, text: &mut Text) {
        requests::write_metrics(text);
    }
}
