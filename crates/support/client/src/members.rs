//! The members of a cluster.

use std::collections::BTreeMap;

use api_types::placement::ADDED_MEMBERS_PATH;
use futures_util::future::BoxFuture;
use http::Method;
use report::escape::shell_word;
use report::failure::Failure;

use super::api::ApiFailure;
use super::connect::Client;
use super::errors::CallError;
use super::proto::pb;

/// The names that members were added with, by id in hexadecimal.
type Names = BTreeMap<String, String>;

/// A member, and the name that it has published or was added with.
#[derive(Clone, Debug)]
pub struct NamedMember {
    /// Empty if it has not started, and was added by etcd's call, which takes no name.
    pub name: String,
    /// As etcd's API lists it: without a name until it has started.
    pub member: pb::Member,
}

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

/// The members, each with its name even if it has not started.
///
/// # Errors
/// No answer, or the caller may not read those names.
pub fn named_members(client: &Client) -> BoxFuture<'_, Result<Vec<NamedMember>, Failure>> {
    Box::pin(async move {
        let members = members(client).await?;
        let is_any_unnamed = members.iter().any(|member| member.name.is_empty());
        // etcd, which names no consensus protocol, has no such route.
        let mut names = match is_any_unnamed && !client.status().await?.consensus.is_empty() {
            true => match client.api_get(ADDED_MEMBERS_PATH).await {
                // A port or a release without the route answers in plain text.
                Err(ApiFailure::Refused { code, .. }) if code.is_empty() => Names::new(),
                Err(ApiFailure::Refused { status: http::StatusCode::NOT_FOUND, .. }) => Names::new(),
                answer => answer?,
            },
            false => Names::new(),
        };
        let named = |member: pb::Member| {
            let given = names.remove(&format!("{:x}", member.id)).filter(|_| member.name.is_empty());
            NamedMember { name: given.unwrap_or_else(|| member.name.clone()), member }
        };
        Ok(members.into_iter().map(named).collect())
    })
}

/// Checks that a member can be started with this name.
///
/// # Errors
/// It cannot stand in `--initial-cluster`.
pub fn check_name(name: &str) -> Result<(), Failure> {
    if name.is_empty() || name.contains([',', '=']) {
        return Err(Failure::new(format_args!("{name:?} cannot be a name in --initial-cluster"))
            .next("use a name that is not empty and has no comma or equals sign"));
    }
    Ok(())
}

/// Adds a member under a name that no other has.
///
/// # Errors
/// The name is taken, the cluster refuses, or no answer.
pub fn add<'a>(
    client: &'a Client,
    name: &'a str,
    peer_urls: Vec<String>,
    is_learner: bool,
) -> BoxFuture<'a, Result<pb::MemberAddResponse, Failure>> {
    Box::pin(async move {
        check_name(name)?;
        // For the same URLs the cluster's own refusal comes, which scripts know from etcd.
        let is_rival = |it: &NamedMember| it.name == name && it.member.peer_urls != peer_urls;
        if let Some(rival) = named_members(client).await?.into_iter().find(is_rival) {
            return Err(name_is_taken(name, &format!("{:x}", rival.member.id)));
        }
        let answer = client.write(&pb::MemberAddRequest { peer_urls, is_learner }).await?;
        store_name(client, answer.member.as_ref().map_or(0, |member| member.id), name).await?;
        Ok(answer)
    })
}

/// Stores the name of a member that has not started. If another was added under that name meanwhile, it removes the member again.
///
/// # Errors
/// The name was taken.
pub fn store_name<'a>(client: &'a Client, id: u64, name: &'a str) -> BoxFuture<'a, Result<(), Failure>> {
    Box::pin(async move {
        let own = format!("{id:x}");
        let request = Names::from([(own.clone(), name.to_owned())]);
        // etcd keeps no names. The member is added all the same, and is found by its id.
        let Ok(stored) = client.api_send::<Names>(Method::POST, ADDED_MEMBERS_PATH, &request).await else {
            return Ok(());
        };
        // The names are stored one after the other, so of two concurrent additions the later sees the earlier.
        let Some((rival, _)) = stored.iter().find(|(other, given)| **other != own && *given == name) else {
            return Ok(());
        };
        client.write(&pb::MemberRemoveRequest { id }).await?;
        Err(name_is_taken(name, rival))
    })
}

fn name_is_taken(name: &str, id: &str) -> Failure {
    let name = shell_word(name);
    Failure::new(format_args!("a member named {name} already exists, with the id {id}")).next(format_args!(
        "choose another name; or, if that member is dead: althing members replace {name} --peer-urls URL"
    ))
}
