//! `althing anomaly silence|unsilence`.

use std::time::Duration;

use anomaly_core::{Cause, Event};
use anomaly_service::{NewSilence, SILENCES_PATH, Silence};
use clap::Args;
use client::Client;
use http::Method;
use serde_json::json;

use super::events::{describe, fetch};
use crate::failure::{Failure, Outcome};
use crate::output;

/// `althing anomaly silence`.
#[derive(Clone, Debug, Args)]
pub struct SilenceArgs {
    /// A cause such as new_address, or an event's id to silence its cause and subject
    #[arg(value_name = "CAUSE|EVENT")]
    what: String,
    /// Only events about this member, route, user or client address
    #[arg(long, value_name = "NAME")]
    subject: Option<String>,
    /// How long the silence lasts, up to a year
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = crate::duration::parse)]
    duration: Duration,
}

pub async fn add(client: &Client, args: &SilenceArgs) -> Outcome {
    let duration_ms = u64::try_from(args.duration.as_millis()).unwrap_or(u64::MAX);
    let mut new = NewSilence { cause: args.what.clone(), subject: args.subject.clone(), duration_ms };
    let causes = Cause::ALL.map(|(_, name)| name);
    if !causes.contains(&args.what.as_str()) {
        let mut events = fetch(client).await?.events;
        events.retain(|event| event.id.starts_with(&args.what));
        let [event] = &events[..] else {
            let message =
                format!("{:?} is neither the id of one event nor a cause ({})", args.what, causes.join(", "));
            return Err(Failure::new(message).next("althing anomaly list"));
        };
        new.cause = event.cause.name().to_owned();
        new.subject = new.subject.or_else(|| subject_of(event));
    }
    let silence: Silence = client.api_send(Method::POST, SILENCES_PATH, &new).await?;
    print(client, "added", &silence)
}

pub async fn remove(client: &Client, id: &str) -> Outcome {
    if id.is_empty() || !id.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(
            Failure::new(format_args!("{id:?} is not the id of a silence")).next("althing anomaly list")
        );
    }
    let silence: Silence =
        client.api_send(Method::DELETE, &format!("{SILENCES_PATH}/{id}"), &json!({})).await?;
    print(client, "removed", &silence)
}

fn print(client: &Client, verb: &str, silence: &Silence) -> Outcome {
    if client.json {
        output::json(&json!(silence))
    } else {
        output::line(format_args!("{verb} {}", describe(silence)))
    }
}

/// The narrowest subject that covers the event.
fn subject_of(event: &Event) -> Option<String> {
    match &event.evidence {
        Some(evidence) if evidence.addresses.len() == 1 => {
            evidence.addresses.first().map(ToString::to_string)
        }
        Some(evidence) => evidence.users.first().filter(|_| evidence.users.len() == 1).cloned(),
        None => event.route.clone().or_else(|| event.member.clone()),
    }
}
