//! Gives a restored keyspace its ports. A restore never takes a port from another keyspace, and never fails for the backup's port.

use std::collections::BTreeMap;

use api_types::backup::manifest::Entry;
use api_types::keyspace::{KeyspaceInfo, PATH, UpdateRequest};
use client::Client;
use http::{Method, StatusCode};
use keyspaces::ports::{PORT_AUTH_OPTION, PORT_OPTION, is_port_option};
use report::failure::Failure;
use report::output;

use crate::Options;

/// A keyspace's options for its ports.
type Settings = BTreeMap<String, String>;

fn settings_among(options: &Settings) -> Settings {
    options.clone().into_iter().filter(|(name, _)| is_port_option(name)).collect()
}

/// Opens the port of a copy. It keeps the original's demand for a login, and none of its exceptions.
pub(crate) async fn open_for_copy(
    cluster: &Client,
    copy: &Entry,
    number: u16,
) -> Result<KeyspaceInfo, Failure> {
    let mut settings = copy.options.clone();
    settings.retain(|name, value| name == PORT_AUTH_OPTION && value == "required");
    settings.insert(PORT_OPTION.to_owned(), number.to_string());
    Ok(cluster.api_send(Method::PATCH, &format!("{PATH}/{}", copy.name), &request(&settings)).await?)
}

/// Opens the ports among `saved` options, unless the keyspace `name` has ports of its own. Where that is refused, it says how to do so later.
pub(crate) async fn reopen(
    cluster: &Client,
    name: &str,
    saved: &Settings,
    options: &Options,
) -> Result<(), Failure> {
    let (settings, path) = (settings_among(saved), format!("{PATH}/{name}"));
    if settings.is_empty()
        || !settings_among(&cluster.api_get::<KeyspaceInfo>(&path).await?.options).is_empty()
    {
        return Ok(());
    }
    let leave_closed = |why: &str| {
        let flags: String =
            settings.iter().map(|(option, value)| format!(" --set {option}={value}")).collect();
        output::warning(format_args!(
            "keyspace {name} does not get its ports back: {why}. To open them: althing keyspace update {name}{flags}"
        ));
    };
    // On production's machines, a drill would take a port while its member restarts, and with it that member's clients.
    if options.is_drill {
        leave_closed("this is a drill");
        return Ok(());
    }
    match cluster.api_send::<KeyspaceInfo>(Method::PATCH, &path, &request(&settings)).await {
        // The members open their ports when they restart after this.
        Ok(_) if options.is_first_start => {}
        Ok(keyspace) => {
            if let Err(failure) = client::ports::report(cluster, &keyspace) {
                output::warning(failure.what());
            }
        }
        Err(refusal @ client::api::ApiFailure::Refused { status: StatusCode::BAD_REQUEST, .. }) => {
            leave_closed(Failure::from(refusal).what());
        }
        Err(other) => return Err(other.into()),
    }
    Ok(())
}

fn request(settings: &Settings) -> UpdateRequest {
    let options = settings.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    UpdateRequest { options, ..UpdateRequest::default() }
}
