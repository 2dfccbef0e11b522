//! Finds the shards of a keyspace that have lost their quorum, and lets the survivor with the newest log go on alone.

use std::sync::Arc;
use std::time::Duration;

use api_types::backup::repair::{PATH, RepairReport, RepairRequest, ShardReport};
use futures_util::future::join_all;
use http::Request;
use keyspaces::{DEFAULT, Group, GroupId, Keyspaces, SYSTEM};
use replica_reader::{Cluster, Positions};
use rpc::{Codec, Method};
use service_kit::{ApiError, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};
use types::NodeId;

/// The arguments of [`Keyspaces::repair`].
const REPAIR: Method<(u64, bool), Result<LogEnd, String>> =
    Method::new("backup.repair", Codec::JSON, Codec::JSON);

/// A replica loads its whole state when it is opened.
const TIMEOUT: Duration = Duration::from_secs(600);
const START_PAUSE: Duration = Duration::from_millis(50);

/// The epoch and the slot of a log's last entry.
type LogEnd = (u64, u64);

/// Answers the other members from now on.
pub(crate) fn start(cluster: &Arc<Cluster>) -> Route {
    let (host, keyspaces) = (cluster.host(), cluster.keyspaces().clone());
    host.keep_serving(host.rpc().serve(&REPAIR, move |(group, goes_on_alone)| {
        let keyspaces = keyspaces.clone();
        async move { Ok(restart(&keyspaces, GroupId(group), goes_on_alone).await) }
    }));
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
        match go_on_from_best(cluster, group.id, &survivors).await {
            Ok(member) => repaired_from = Some(cluster.replicas().name_of(member)),
            Err(why) => error = Some(why),
        }
    }
    let names =
        |members: Vec<NodeId>| members.into_iter().map(|member| cluster.replicas().name_of(member)).collect();
    Some(ShardReport { shard, survivors: names(survivors), lost: names(lost), repaired_from, error })
}

async fn go_on_from_best(cluster: &Cluster, group: GroupId, survivors: &[NodeId]) -> Result<NodeId, String> {
    let (mut best, mut refusal) = (None, "no replica has survived".to_owned());
    for &member in survivors {
        // A survivor that falls silent may be the best, so that ends the repair. One with unusable files is passed over.
        let end = if survivors.len() == 1 {
            Ok(LogEnd::default())
        } else {
            call(cluster, member, group, false).await?
        };
        match end {
            Ok(end) => best = best.max(Some((end, member))),
            Err(why) => refusal = why,
        }
    }
    let (_, member) = best.ok_or(refusal)?;
    call(cluster, member, group, true).await?.map(|_| member)
}

async fn call(
    cluster: &Cluster,
    member: NodeId,
    group: GroupId,
    goes_on_alone: bool,
) -> Result<Result<LogEnd, String>, String> {
    if member == cluster.me() {
        return Ok(restart(cluster.keyspaces(), group, goes_on_alone).await);
    }
    let answer = cluster.host().rpc().call(member, &REPAIR, &(group.0, goes_on_alone), TIMEOUT).await;
    answer.map_err(|error| format!("member {}: {error}", cluster.replicas().name_of(member)))
}

async fn restart(keyspaces: &Keyspaces, group: GroupId, goes_on_alone: bool) -> Result<LogEnd, String> {
    let survey = keyspaces.repair(group, goes_on_alone).await.map_err(|error| error.to_string())?;
    timing::wait_until(TIMEOUT, START_PAUSE, || keyspaces.group(group).is_some()).await;
    Ok((survey.last_epoch, survey.last.0))
}
