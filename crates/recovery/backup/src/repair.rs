//! Finds the shards of a keyspace that have lost their quorum, and lets the survivor with the newest log go on alone.

use std::sync::Arc;

use api_types::backup::repair::{PATH, RepairReport, RepairRequest, ShardReport};
use futures_util::future::join_all;
use http::Request;
use keyspaces::{DEFAULT, Group, SYSTEM};
use replica_reader::{Cluster, Positions};
use service_kit::{ApiError, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};
use types::NodeId;

pub(crate) fn route(cluster: &Arc<Cluster>) -> Route {
    let operation =
        Operation::new("keyspaces", "repairKeyspace", "Repair shards that have lost their quorum")
            .path("keyspace", Schema::STRING, "Any keyspace with shards but default and system.")
            .body(Schema::of::<RepairRequest>())
            .response(200, "The shards that had no quorum.", Schema::of::<RepairReport>())
            .error(404, "There is no such keyspace.")
            .error(412, "The upgrade is not finalized.");
    let path = format!("{PATH}{{keyspace}}");
    Route::post(&path, Access::Root, Some(operation), handler(cluster, repair))
}

async fn repair(cluster: Arc<Cluster>, caller: Identity, request: Request<Body>) -> Outcome {
    let name = path_parameter(&request, "keyspace").to_owned();
    let RepairRequest { shard: only, accept_data_loss } = json::read(request.into_body()).await?;
    if name == DEFAULT || name == SYSTEM {
        return Err(ApiError::invalid(format_args!(
            "keyspace {name:?} is repaired with the cluster, by `althing repair-quorum`"
        )));
    }
    let catalog = cluster.keyspaces().current_catalog().await.map_err(ApiError::unavailable)?;
    let keyspace = catalog
        .keyspace(&name)
        .ok_or_else(|| ApiError::not_found(format_args!("there is no keyspace {name:?}")))?;
    if keyspace.is_memory_only() {
        return Err(ApiError::invalid(format_args!(
            "keyspace {name:?} has no files to repair. It begins again by itself once most hosts of each shard are up; \
             if they are gone for good, delete it and create it again"
        )));
    }
    if only.unwrap_or(0) >= keyspace.groups.len() {
        return Err(ApiError::invalid(format_args!(
            "keyspace {name:?} has {} shards",
            keyspace.groups.len()
        )));
    }
    let mut repairs = Vec::new();
    for (shard, group) in keyspace.groups.iter().enumerate() {
        if group.is_ready() && only.is_none_or(|only| only == shard) {
            repairs.push(repair_shard(&cluster, shard, group, accept_data_loss));
        }
    }
    let shards: Vec<_> = join_all(repairs).await.into_iter().flatten().collect();
    if accept_data_loss {
        caller.audit(format_args!("repaired the keyspace {name}: {shards:?}"));
    }
    Ok(json::ok(&RepairReport { shards }))
}

/// `None` if it has a quorum.
async fn repair_shard(
    cluster: &Cluster,
    shard: usize,
    group: &Group,
    is_accepted: bool,
) -> Option<ShardReport> {
    let Positions { answers, failures } = cluster.replicas().all(group).await;
    if answers.iter().any(|(position, _)| position.is_current) {
        return None;
    }
    let hosts = group.all_replicas().map(|replica| replica.member);
    let (survivors, lost): (Vec<_>, Vec<_>) =
        hosts.partition(|host| answers.iter().any(|(_, member)| member == host));
    let (mut repaired_from, mut error) = (None, None);
    // Such a group is only slow or split. It could acknowledge writes while its logs are compared.
    if 2 * answers.iter().filter(|(position, _)| position.has_caught_up).count()
        > group.all_replicas().count()
    {
        error = Some("most of its replicas run; check their load and the network between them".to_owned());
    } else if let Some(failure) = failures.first() {
        error =
            Some(format!("a replica that may have the newest log has not answered ({failure}); try again"));
    } else if is_accepted {
        match cluster.keyspaces().go_on_from_longest_log(group.id, &survivors).await {
            Ok(member) => repaired_from = Some(cluster.replicas().name_of(member)),
            Err(why) => error = Some(why),
        }
    }
    let names =
        |members: Vec<NodeId>| members.into_iter().map(|member| cluster.replicas().name_of(member)).collect();
    Some(ShardReport { shard, survivors: names(survivors), lost: names(lost), repaired_from, error })
}
