//! The members of a cluster.

use futures_util::future::BoxFuture;
use report::failure::Failure;

use super::connect::Client;
use super::errors::CallError;
use super::proto::pb;

/// Everybody who belongs to the cluster.
///
/// # Errors
/// No answer.
pub fn members(client: &Client) -> BoxFuture<'_, Result<Vec<pb::Member>, Failure>> {
    Box::pin(async move { Ok(list_members(client, true).await?) })
}

/// Everybody who belongs to the cluster, as far as one member knows: it answers without a leader, too.
///
/// # Errors
/// No answer.
pub fn known_members(client: &Client) -> BoxFuture<'_, Result<Vec<pb::Member>, CallError>> {
    Box::pin(async move { list_members(client, false).await })
}

async fn list_members(client: &Client, linearizable: bool) -> Result<Vec<pb::Member>, CallError> {
    let request = pb::MemberListRequest { linearizable };
    let answer = client.try_read(&request).await?;
    Ok(answer.members)
}

/// The member of this name or id.
///
/// # Errors
/// There is none, or no answer.
pub fn find<'a>(client: &'a Client, member: &'a str) -> BoxFuture<'a, Result<pb::Member, Failure>> {
    Box::pin(async move { find_among(members(client).await?, member) })
}

/// The one of `members` that has this name or id.
///
/// # Errors
/// There is none, or there are several.
pub fn find_among(members: Vec<pb::Member>, member: &str) -> Result<pb::Member, Failure> {
    let id = u64::from_str_radix(member, 16).ok();
    let is_meant = |one: &pb::Member| (!member.is_empty() && one.name == member) || Some(one.id) == id;
    let mut found = members.into_iter().filter(is_meant);
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(Failure::new(format_args!("there is no member {member}")).next("althing members")),
        _ => Err(Failure::new(format_args!("several members are named {member}"))
            .next("use the id that althing members shows")),
    }
}
