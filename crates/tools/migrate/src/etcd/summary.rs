//! Prints what a snapshot or an import amounts to.

use serde_json::json;

use super::snapshot::Summary;
use client::Client;
use report::failure::Outcome;
use report::output;

/// As [`report`], for a restore that has left users and roles alone.
pub(super) fn report_data(client: &Client, what: &str, summary: &Summary, keyspace: Option<&str>) -> Outcome {
    if client.json || !summary.is_verified {
        return report(client, what, &Summary { roles: 0, users: 0, ..*summary }, keyspace);
    }
    let Summary { changes, revision, leases, .. } = *summary;
    output::line(format_args!("{what}: {changes} changes up to revision {revision}, and {leases} leases"))
}

/// `what` heads the line for people; JSON names the `keyspace` of a backup that has several.
pub(super) fn report(client: &Client, what: &str, summary: &Summary, keyspace: Option<&str>) -> Outcome {
    let Summary { changes, revision, compacted, leases, roles, users, is_verified } = *summary;
    if client.json {
        let mut fields = json!({
            "changes": changes, "revision": revision, "compacted": compacted,
            "leases": leases, "roles": roles, "users": users, "verified": is_verified,
        });
        if let Some(keyspace) = keyspace {
            fields["keyspace"] = keyspace.into();
        }
        return output::json(&fields);
    }
    output::line(format_args!(
        "{what}: {changes} changes up to revision {revision}, {leases} leases, {roles} roles and {users} users"
    ))?;
    match is_verified {
        true => Ok(()),
        false => output::line(
            "unverified: the file has no digest (a copy of member/snap/db, or a truncated backup), so damage to its values \
             cannot be detected",
        ),
    }
}
