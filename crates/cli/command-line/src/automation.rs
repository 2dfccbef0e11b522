//! `althing automation`: whether the cluster repairs and balances itself.

use std::time::{Duration, UNIX_EPOCH};

use api_types::keyspace::CHANGE_TIMEOUT;
use api_types::placement::{ActionHistory, Automation, AutomationRequest, PATH, PastAction};
use clap::{Args, Subcommand};
use client::Client;
use client::placement::failure;
use http::Method;

use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::Table;

/// `althing automation`.
#[derive(Debug, Args)]
pub struct AutomationArgs {
    /// What to do; shows the state if left out.
    #[command(subcommand)]
    command: Option<AutomationCommand>,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
enum AutomationCommand {
    /// Replace dead members, balance by load, and split and merge shards
    On,
    /// Begin no automatic action; drains, removals and moves under way go on
    Pause,
    /// List what the cluster has lately done unasked, and why
    History,
}

/// Shows or changes the state.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, args: &AutomationArgs) -> Outcome {
    let automation: Automation = match &args.command {
        None => client
            .placement(None)
            .await?
            .automation
            .ok_or_else(|| Failure::new("this endpoint runs a version without automation"))?,
        Some(AutomationCommand::History) => return history(client).await,
        Some(command) => {
            let request = AutomationRequest { paused: *command == AutomationCommand::Pause };
            client
                .with_timeout(CHANGE_TIMEOUT)
                .api_send(Method::PUT, &format!("{PATH}/automation"), &request)
                .await
                .map_err(failure)?
        }
    };
    if client.json {
        return output::json(&serde_json::json!(automation));
    }
    let Automation { state, replace_dead_after_seconds, held_off_by } = automation;
    let delay = humantime::format_duration(Duration::from_secs(replace_dead_after_seconds));
    let detail = match held_off_by {
        _ if state != "on" => "`althing automation on` turns it on".to_owned(),
        _ if replace_dead_after_seconds == 0 => {
            "with --replace-dead-after=0, no member is replaced".to_owned()
        }
        Some(outage) => format!("no member is replaced now, because {outage}"),
        None => format!("a member that is down for {delay} is replaced"),
    };
    output::line(report::escape::controls(format_args!("automation is {state}; {detail}")))
}

async fn history(client: &Client) -> Outcome {
    let history: ActionHistory = match client.api_get(&format!("{PATH}/history")).await {
        Ok(history) => history,
        Err(error) => {
            let known = client.api_get(&format!("{PATH}/history?local=true")).await.map_err(failure)?;
            output::warning(format_args!("later actions may be missing: {}", failure(error).what()));
            known
        }
    };
    if client.json {
        return output::json(&serde_json::json!(history));
    }
    if history.actions.is_empty() {
        return output::line("no automatic action is recorded");
    }
    let mut table = Table::new(&["time", "action", "reason"]);
    for PastAction { at, action, reason } in history.actions {
        let time = UNIX_EPOCH + Duration::from_secs(u32::try_from(at).unwrap_or(0).into());
        table.add_row([humantime::format_rfc3339_seconds(time).to_string(), action, reason]);
    }
    output::line(table)
}
