//! `althing service drain`: Consul's maintenance mode, with the reason that makes the gateway keep sticky sessions.

use client::Client;
use http::Method;
use registry_catalog::{DRAIN_REASON, SERVICE_MAINTENANCE};
use report::escape;
use serde_json::{Value, json};

use crate::client::show::confirm;
use crate::failure::{Failure, Outcome};

pub(super) async fn run(client: &Client, id: &str, drains: bool) -> Outcome {
    let listing: Value = client.api_get(super::PATH).await?;
    let instances = listing["instances"].as_array().map_or(&[][..], Vec::as_slice);
    let is_id = instances.iter().any(|instance| instance["id"] == id);
    let id = if is_id { id } else { super::lookup::derived_id(&listing, id)?.unwrap_or(id) };
    if instances.iter().all(|instance| instance["id"] != id) {
        return Err(Failure::new(format_args!("there is no instance {id:?}")).next("althing service list"));
    }
    let checks: Value = client.api_get("/v1/agent/checks").await?;
    let reason = checks[format!("{SERVICE_MAINTENANCE}{id}")]["Notes"].as_str();
    if let Some(reason) = reason.filter(|reason| *reason != DRAIN_REASON) {
        return Err(Failure::new(format_args!("{id:?} is in maintenance mode, for the reason {reason:?}"))
            .next("end its maintenance mode first"));
    }
    // In a path, a plus does not stand for a space.
    let segment = form_urlencoded::byte_serialize(id.as_bytes()).collect::<String>().replace('+', "%20");
    let path = format!("/v1/agent/service/maintenance/{segment}?enable={drains}&reason={DRAIN_REASON}");
    client.api_send::<Value>(Method::PUT, &path, &()).await?;
    let state = if drains { "is draining: it gets only its sticky sessions" } else { "is not draining" };
    confirm(client, json!({ "id": id, "draining": drains }), format_args!("{} {state}", escape::controls(id)))
}
