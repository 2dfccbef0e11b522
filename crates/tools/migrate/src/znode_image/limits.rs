//! Fits a keyspace's limits to an image, so that its sessions keep their timeouts and its nodes can be written again.

use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceInfo, PATH, UpdateRequest};
use client::Client;
use client::api::ApiFailure;
use http::Method;
use report::failure::Failure;
use report::output;
use zookeeper_machine::Settings;
use zookeeper_store::options::{MAX_PACKET_BYTES, MAX_SESSION_TIMEOUT, PACKET_BYTES_LIMIT};

use super::Totals;

/// Raises the limits that still have their defaults. It warns of any other that is too low.
///
/// # Errors
/// The cluster does not answer.
pub async fn raise_limits(client: &Client, totals: &Totals) -> Result<(), Failure> {
    let path = format!("{PATH}/{}", client.keyspace().unwrap_or(zookeeper_store::MODEL));
    let client = client.in_keyspace(keyspaces::DEFAULT).with_timeout(CHANGE_TIMEOUT);
    let (KeyspaceInfo { options, .. }, defaults) = (client.api_get(&path).await?, Settings::default());
    let Totals { timeout_ms, packet_bytes: bytes, .. } = *totals;
    let limits = [
        (MAX_SESSION_TIMEOUT, "a session", defaults.timeout_ms_max as usize, timeout_ms, timeout_ms),
        (
            MAX_PACKET_BYTES,
            "a node",
            defaults.packet_bytes_max,
            bytes,
            (2 * bytes).next_power_of_two().min(PACKET_BYTES_LIMIT),
        ),
    ];
    for (name, what, default, needed, raised) in limits {
        let chosen: Option<usize> = options.get(name).and_then(|value| value.parse().ok());
        let mut limit = chosen.unwrap_or(default);
        if needed > limit && chosen.is_none() {
            let request = UpdateRequest {
                options: [(name.to_owned(), Some(raised.to_string()))].into(),
                ..UpdateRequest::default()
            };
            match client.api_send::<KeyspaceInfo>(Method::PATCH, &path, &request).await {
                Ok(_) => {
                    eprintln!("raised {name} to {raised}, because {what} needs {needed}");
                    limit = raised;
                }
                Err(ApiFailure::Refused { message, .. }) => {
                    output::warning(format_args!("cannot raise {name}: {message}"))
                }
                Err(failure) => return Err(failure.into()),
            }
        }
        if needed > limit {
            output::warning(format_args!(
                "{name} is {limit}, but {what} needs {needed}: see althing keyspace update --set"
            ));
        }
    }
    Ok(())
}
