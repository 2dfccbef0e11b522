//! The Cluster service (`etcd-api.md` §4.7): lists and changes the members.
//!
//! What can be judged by looking is judged here, in etcd's order and words, after a read barrier: two members at one
//! address, a second learner. What takes the leader's knowledge, the leader judges.

use std::collections::BTreeSet;

use consensus::{Change, ChangeRefusal, Refusal, Standing};
use etcd_proto::etcdserverpb as pb;
use futures_util::future::BoxFuture;
use keyspaces::{Catalog, Keyspaces, VOTERS_MAX};
use node::{MemberContext, MemberInfo};
use tonic::Status;
use types::{NodeId, Wire};

use crate::call::Call;
use crate::context::ServerContext;
use crate::convert;
use crate::errors;
use crate::limits;

pub(crate) async fn member_list(
    context: &ServerContext,
    call: Call,
    request: pb::MemberListRequest,
) -> Result<pb::MemberListResponse, Status> {
    if request.linearizable {
        context.barrier(&call).await?;
    }
    // While a checkpoint replaces the state, names and client URLs are not known.
    let mut members = context.handle.applied_members().map_err(errors::of_read)?;
    if let Some(other) = &context.other {
        name_current_ports(&mut members, &other.keyspaces.catalog(), &other.group.keyspace);
    }
    Ok(pb::MemberListResponse {
        header: header(context),
        members: members.into_iter().map(convert::member).collect(),
    })
}

/// A replica publishes its member's `--listen` when it starts. A port of the catalog changes while the replica runs, and clients that
/// synchronise their endpoints must learn of that.
fn name_current_ports(members: &mut [MemberInfo], catalog: &Catalog, keyspace: &str) {
    for member in members {
        let rows =
            catalog.addresses().iter().filter(|row| row.member == member.id && row.listener == keyspace);
        let urls = Vec::from_iter(
            rows.map(|row| format!("http{}://{}", if row.is_tls { "s" } else { "" }, row.address)),
        );
        if !urls.is_empty() {
            member.client_urls = urls;
        }
    }
}

pub(crate) async fn member_add(
    context: &ServerContext,
    call: Call,
    request: pb::MemberAddRequest,
) -> Result<pb::MemberAddResponse, Status> {
    let peer_urls = sorted(request.peer_urls);
    limits::check_peer_urls(&peer_urls)?;
    let present = look(context, &call).await?;
    are_free(&peer_urls, &present)?;
    if present.len() >= limits::MEMBERS_MAX {
        return Err(errors::TOO_MANY_MEMBERS.into());
    }
    if request.is_learner && count_learners(context, &present)? >= context.config.max_learners {
        return Err(errors::TOO_MANY_LEARNERS.into());
    }
    let standby_of = with_enough_voters(context).filter(|_| !request.is_learner);
    if !request.is_learner && standby_of.is_none() {
        check_new_voter(context).await?;
    }
    let now = timing::unix_now();
    let node = node::added_member_id(&peer_urls, context.handle.cluster_id(), now.as_nanos());
    let member = MemberContext::at(peer_urls.clone()).to_bytes();
    let change = match request.is_learner || standby_of.is_some() {
        true => Change::AddLearner { node, context: member },
        false => Change::AddVoter { node, context: member },
    };
    if let Some(keyspaces) = standby_of {
        keyspaces.announce_standby(node).await.map_err(errors::of_keyspace)?;
    }
    reconfigure(context, &call, change).await?;
    if let Some(keyspaces) = standby_of {
        keyspaces.admit(node).await.map_err(|error| {
            Status::unavailable(format!(
                "etcdserver: member {:x} was added, and becomes a standby once the cluster can record that ({error}); start it",
                node.0
            ))
        })?;
    }
    let member =
        pb::Member { id: node.0, peer_urls, is_learner: request.is_learner, ..pb::Member::default() };
    Ok(pb::MemberAddResponse { header: header(context), member: Some(member), members: members(context) })
}

pub(crate) async fn member_remove(
    context: &ServerContext,
    call: Call,
    request: pb::MemberRemoveRequest,
) -> Result<pb::MemberRemoveResponse, Status> {
    let node = NodeId(request.id);
    find(&look(context, &call).await?, node)?;
    match with_catalog(context) {
        Some(keyspaces) => keyspaces.remove_member(node).await.map_err(errors::of_keyspace)?,
        None => reconfigure(context, &call, Change::Remove { node }).await?,
    }
    // A member that removes itself may stop before it has applied that.
    let members = members(context).into_iter().filter(|member| member.id != node.0).collect();
    Ok(pb::MemberRemoveResponse { header: header(context), members })
}

pub(crate) async fn member_update(
    context: &ServerContext,
    call: Call,
    request: pb::MemberUpdateRequest,
) -> Result<pb::MemberUpdateResponse, Status> {
    let node = NodeId(request.id);
    let peer_urls = sorted(request.peer_urls);
    let mut others = look(context, &call).await?;
    find(&others, node)?;
    limits::check_peer_urls(&peer_urls)?;
    others.retain(|member| member.id != node);
    are_free(&peer_urls, &others)?;
    let member = MemberContext::at(peer_urls).to_bytes();
    reconfigure(context, &call, Change::Describe { node, context: member }).await?;
    Ok(pb::MemberUpdateResponse { header: header(context), members: members(context) })
}

pub(crate) async fn member_promote(
    context: &ServerContext,
    call: Call,
    request: pb::MemberPromoteRequest,
) -> Result<pb::MemberPromoteResponse, Status> {
    let node = NodeId(request.id);
    let members_before = look(context, &call).await?;
    let member = find(&members_before, node)?;
    match member.standing {
        Standing::Learner => {}
        // It was added as a voter; etcd looks at how far it is before it looks at what it is.
        Standing::Joining => return Err(errors::LEARNER_NOT_READY.into()),
        Standing::Voter | Standing::Leaving => return Err(errors::MEMBER_NOT_LEARNER.into()),
    }
    match with_enough_voters(context) {
        Some(keyspaces) => promote_to_standby(keyspaces, member).await?,
        None => {
            check_new_voter(context).await?;
            reconfigure(context, &call, Change::Promote { node }).await?;
        }
    }
    Ok(pb::MemberPromoteResponse { header: header(context), members: members(context) })
}

/// Makes a learner a full member of a cluster that needs no more voters.
async fn promote_to_standby(keyspaces: &Keyspaces, learner: &MemberInfo) -> Result<(), Status> {
    if stored_catalog(keyspaces)?.is_full_member(learner.id) {
        return Err(Status::failed_precondition(format!(
            "etcdserver: the cluster has {VOTERS_MAX} voters; this member stands by, and votes when one is needed"
        )));
    }
    if !learner.is_started() {
        return Err(errors::LEARNER_NOT_READY.into());
    }
    keyspaces.admit(learner.id).await.map_err(errors::of_keyspace)
}

/// The learners that were added as such. Standbys do not count.
fn count_learners(context: &ServerContext, members: &[MemberInfo]) -> Result<usize, Status> {
    let catalog = with_catalog(context).map(stored_catalog).transpose()?.unwrap_or_default();
    Ok(members.iter().filter(|member| member.is_learner() && !catalog.is_full_member(member.id)).count())
}

fn stored_catalog(keyspaces: &Keyspaces) -> Result<Catalog, Status> {
    Ok(keyspaces.stored_catalog().map_err(errors::of_keyspace)?.1)
}

/// The keyspaces, if a further member is to be a standby: a full member that is a learner of group 0.
fn with_enough_voters(context: &ServerContext) -> Option<&Keyspaces> {
    with_catalog(context).filter(|keyspaces| keyspaces.has_enough_voters())
}

/// The members, after everything acknowledged before.
fn look<'a>(context: &'a ServerContext, call: &'a Call) -> BoxFuture<'a, Result<Vec<MemberInfo>, Status>> {
    Box::pin(async move {
        context.barrier(call).await?;
        Ok(context.handle.members())
    })
}

/// The keyspaces, if there may be other groups whose members have to follow.
fn with_catalog(context: &ServerContext) -> Option<&Keyspaces> {
    context.config.keyspaces.as_ref().filter(|keyspaces| keyspaces.has_catalog())
}

async fn check_new_voter(context: &ServerContext) -> Result<(), Status> {
    match with_catalog(context) {
        Some(keyspaces) => keyspaces.check_new_voter().await.map_err(errors::of_keyspace),
        None => Ok(()),
    }
}

fn reconfigure<'a>(
    context: &'a ServerContext,
    call: &'a Call,
    change: Change,
) -> BoxFuture<'a, Result<(), Status>> {
    Box::pin(async move {
        let added = match change {
            Change::AddLearner { node, .. } | Change::AddVoter { node, .. } => Some(node),
            _ => None,
        };
        let outcome = context.handle.reconfigure(&[change], context.timeout(call)).await;
        outcome.map_err(|error| match error {
            // An earlier request for the same URLs has committed since this one looked.
            node::AdminError::Refused(Refusal::Change(ChangeRefusal::Exists(other)))
                if Some(other) != added =>
            {
                errors::PEER_URL_EXISTS.into()
            }
            node::AdminError::Unknown => call.timed_out(errors::TIMED_OUT),
            other => errors::of_admin_error(other),
        })
    })
}

fn find(members: &[MemberInfo], node: NodeId) -> Result<&MemberInfo, Status> {
    members.iter().find(|member| member.id == node).ok_or_else(|| errors::MEMBER_NOT_FOUND.into())
}

fn are_free(peer_urls: &[String], members: &[MemberInfo]) -> Result<(), Status> {
    let taken = |url: &String| members.iter().any(|member| member.peer_urls.contains(url));
    if peer_urls.iter().any(taken) { Err(errors::PEER_URL_EXISTS.into()) } else { Ok(()) }
}

/// Sorted, each once, and without the slash that etcd does not want and people write.
fn sorted(urls: Vec<String>) -> Vec<String> {
    let trimmed = urls.iter().map(|url| url.strip_suffix('/').unwrap_or(url).to_owned());
    trimmed.collect::<BTreeSet<_>>().into_iter().collect()
}

/// As in etcd, the header of this service has no revision.
fn header(context: &ServerContext) -> Option<pb::ResponseHeader> {
    Some(context.header(0))
}

fn members(context: &ServerContext) -> Vec<pb::Member> {
    context.handle.members().into_iter().map(convert::member).collect()
}
