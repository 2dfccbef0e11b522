//! `althing upgrade`: shows a cluster's versions, and finalizes an upgrade.

use api_types::keyspace::CHANGE_TIMEOUT;
use api_types::upgrade::{FINALIZE_PATH, MemberVersions, PATH, UpgradeStatus};
use clap::Subcommand;
use client::Client;
use client::api::ApiFailure;
use http::{Method, StatusCode};
use report::failure::{Failure, Outcome};
use report::output;
use report::table::{Cell, Table};

/// `althing upgrade`.
#[derive(Debug, Subcommand)]
pub enum UpgradeCommand {
    /// Show the version that each member supports and each keyspace runs
    Status,
    /// Activate the newest version; members can then no longer be downgraded
    Finalize,
}

/// Runs a subcommand.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, command: &UpgradeCommand) -> Outcome {
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let answer = match command {
        UpgradeCommand::Status => client.api_get(PATH).await,
        UpgradeCommand::Finalize => patient.api_json(Method::POST, FINALIZE_PATH, Default::default()).await,
    };
    let status: UpgradeStatus = answer.map_err(failure)?;
    if matches!(command, UpgradeCommand::Finalize) {
        check_newest_is_active(&status)?;
    }
    if client.json {
        return output::json(&serde_json::json!(status));
    }
    if matches!(command, UpgradeCommand::Status) {
        output::line(members(&status))?;
        output::line(groups(&status))?;
    }
    output::line(summary(&status))
}

/// A member that is not upgraded finalizes only its own version, and calls that a success.
fn check_newest_is_active(status: &UpgradeStatus) -> Result<(), Failure> {
    let newest = status.members.iter().filter_map(|member| member.supported).max();
    let Some(newest) = newest.filter(|newest| *newest > status.version) else { return Ok(()) };
    let older = status.members.iter().filter(|member| member.supported.is_some_and(|it| it < newest));
    let older: Vec<_> = older.map(MemberVersions::label).collect();
    Err(Failure::new(format_args!(
        "the cluster is not fully upgraded: version {} stays active, because an older version of althing runs on {}",
        status.version,
        older.join(", ")
    ))
    .next("upgrade every member first"))
}

fn members(status: &UpgradeStatus) -> Table {
    let mut table = Table::new(&["member", "id", "supports", "bound to"]);
    for member in &status.members {
        let supports = member.error.clone().unwrap_or_else(|| number(member.supported));
        table.add_row([
            Cell::new(&member.name),
            Cell::new(&member.id),
            Cell::verdict(supports, member.supported >= Some(status.supported)),
            Cell::new(number(member.bound)),
        ]);
    }
    table
}

fn groups(status: &UpgradeStatus) -> Table {
    let mut table = Table::new(&["keyspace", "shard", "version"]);
    for group in &status.groups {
        table.add_row([Cell::new(&group.keyspace), Cell::new(group.shard), Cell::new(number(group.version))]);
    }
    table
}

fn summary(status: &UpgradeStatus) -> String {
    let UpgradeStatus { version, supported, .. } = *status;
    let next = match status.unready_members().join(", ") {
        _ if status.finalized => return format!("version {version} is active, and the cluster is finalized"),
        _ if version >= supported => {
            return format!("version {version} is active, and not every keyspace shows it yet");
        }
        unready if unready.is_empty() => String::new(),
        unready => format!("once {unready} can support it, "),
    };
    format!("version {version} is active; {next}`althing upgrade finalize` activates version {supported}")
}

fn number(version: Option<u8>) -> String {
    version.map_or_else(|| "?".to_owned(), |version| version.to_string())
}

fn failure(failure: ApiFailure) -> Failure {
    match failure {
        ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. } => Failure::new(
            "this endpoint has no upgrade API: it is an older althing, a keyspace's own port, or etcd",
        )
        .next("--endpoints with the client port of an upgraded member"),
        lost @ (ApiFailure::Lost(_) | ApiFailure::Refused { status: StatusCode::GATEWAY_TIMEOUT, .. }) => {
            Failure::from(lost).next("althing upgrade finalize")
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_members_success_is_a_failure_if_another_member_is_upgraded() {
        let failure = check_newest_is_active(&finalized_at_5([5, 6, 5])).unwrap_err();
        assert!(failure.what().ends_with("runs on n1, n3"), "{}", failure.what());
        assert!(check_newest_is_active(&finalized_at_5([5, 5, 5])).is_ok());
    }

    #[test]
    fn a_member_that_does_not_answer_is_not_called_old() {
        let mut status = finalized_at_5([5, 6, 5]);
        status.members[2].supported = None;
        let failure = check_newest_is_active(&status).unwrap_err();
        assert!(failure.what().ends_with("runs on n1"), "{}", failure.what());
    }

    fn finalized_at_5(supported: [u8; 3]) -> UpgradeStatus {
        let member = |(number, supported): (u8, u8)| MemberVersions {
            id: number.to_string(),
            name: format!("n{number}"),
            supported: Some(supported),
            bound: Some(5),
            error: None,
        };
        let members = (1..).zip(supported).map(member).collect();
        UpgradeStatus { version: 5, supported: 5, finalized: true, members, groups: Vec::new() }
    }
}
