//! The routes that `althing snapshot` calls. The exports check their caller against this member's own copy of the users.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::backup::manifest::{
    EXPORT_PATH, GAP_HEADER, Manifest, RESTORE_KEYSPACE_PATH, RESTORE_USERS_PATH, Replacement,
};
use etcd_machine::{Caller, ClusterChange, Command, Need};
use futures_util::TryStreamExt;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use keyspaces::{Catalog, KeyspaceError, SYSTEM};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use replica_reader::Cluster;
use service_kit::{ApiError, Identity, Route, StoreError, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};

use crate::backups::Backups;

const MEDIA_TYPE: &str = "application/octet-stream";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Users and roles go through the log in one entry.
const USERS_BYTES_MAX: usize = 32 << 20;
const REPLACEMENT_BYTES_MAX: usize = 4096;
const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn routes(backups: &Arc<Backups>, allows_anonymous: bool) -> Vec<Route> {
    let cluster = &backups.cluster;
    let access = "Needs the role althing:backup or root, and no quorum.";
    let describe_list =
        Operation::new("backup", "listExports", "List the keyspaces that a backup should hold")
            .description(access)
            .query(
                "count",
                Schema::of::<bool>(),
                "Add the number of keys of each keyspace that can be counted.",
            )
            .response(200, "The keyspaces, and how they were created.", Schema::of::<Manifest>());
    let describe_export =
        Operation::new("backup", "exportReplicas", "Download a keyspace from its best replicas")
            .description(access)
            .path("keyspace", Schema::STRING, "A keyspace of any model.")
            .query(
                "cut",
                Schema::STRING,
                "From the answer to beginBackup: the keyspace as it was at that moment.",
            )
            .response_as(
                200,
                "The model's file. Each header althing-gap names something that it may lack.",
                MEDIA_TYPE,
                Schema::ANY,
            )
            .error(404, "There is no such keyspace.")
            .error(412, "Other members host it, and the upgrade is not finalized.");
    let describe_users = Operation::new("backup", "restoreUsers", "Add the users and roles of a backup")
        .description(
            "The body is the row of the bucket althingAuth. It replaces users and roles of the same names.",
        )
        .body_as(MEDIA_TYPE, Schema::ANY)
        .status(200, "Restored.")
        .error(400, "The body is damaged.")
        .error(412, "The upgrade is not finalized.");
    let describe_begin =
        Operation::new("backup", "beginBackup", "Take a cut, and list the keyspaces of that moment")
            .description(access)
            .response(200, "The keyspaces, and the cut to export them from.", Schema::of::<Manifest>());
    let describe_hide =
        Operation::new("backup", "hideKeyspace", "Hide system from the services while it is restored")
            .path("keyspace", Schema::STRING, "It must be system.")
            .status(200, "Hidden.")
            .error(400, "It is another keyspace, or does not exist.");
    let describe_replace =
        Operation::new("backup", "replaceKeyspace", "Delete a keyspace, and give its name to a restored one")
            .path("keyspace", Schema::STRING, "A keyspace that has shards.")
            .body(Schema::of::<Replacement>())
            .status(
                200,
                "Replaced. The list `unconfirmed` names the members that may still serve the old data.",
            )
            .error(400, "One of them does not exist, or their models differ.")
            .error(412, "The upgrade is not finalized.");
    let restored_keyspace = format!("{RESTORE_KEYSPACE_PATH}{{keyspace}}");
    vec![
        Route::post(
            EXPORT_PATH,
            Access::LocalUser,
            Some(describe_begin),
            handler(&(backups.clone(), allows_anonymous), list),
        ),
        Route::post(&restored_keyspace, Access::Root, Some(describe_hide), handler(cluster, hide)),
        Route::put(&restored_keyspace, Access::Root, Some(describe_replace), handler(cluster, replace))
            .naming_keyspaces(|body| {
                Box::pin(async { Ok(vec![json::read::<Replacement>(body).await?.with]) })
            }),
        Route::get(
            EXPORT_PATH,
            Access::LocalUser,
            Some(describe_list),
            handler(&(backups.clone(), allows_anonymous), list),
        ),
        Route::get(
            &format!("{EXPORT_PATH}/{{keyspace}}"),
            Access::LocalUser,
            Some(describe_export),
            handler(&(backups.clone(), allows_anonymous), export),
        ),
        Route::post(RESTORE_USERS_PATH, Access::Root, Some(describe_users), handler(cluster, restore_users)),
    ]
}

async fn list(
    (backups, allows_anonymous): (Arc<Backups>, bool),
    caller: Identity,
    request: Request<Body>,
) -> Outcome {
    let begins = request.method() == Method::POST;
    let mut manifest = backups.manifest().await.map_err(ApiError::unavailable)?;
    caller.require(&[Need::BuiltIn(etcd_machine::BACKUP_ROLE)])?;
    if begins {
        let (listed, basis) = backups.begin_backup().await.map_err(ApiError::unavailable)?;
        manifest = Manifest { cut: backups.offer(basis, &listed), ..listed };
    } else if json::query(&request, "count").is_some_and(|count| count == "true") {
        backups.add_counts(&mut manifest).await.map_err(ApiError::unavailable)?;
    }
    // The export of a keyspace with secrets is refused to this caller, so no backup lacks them.
    if caller.name().is_none() && !allows_anonymous {
        for entry in &mut manifest.keyspaces {
            entry.options = keyspaces::hide_secrets(&entry.options);
        }
    }
    Ok(json::ok(&manifest))
}

async fn export(
    (backups, allows_anonymous): (Arc<Backups>, bool),
    caller: Identity,
    request: Request<Body>,
) -> Outcome {
    let name = path_parameter(&request, "keyspace").to_owned();
    caller.require(&[Need::BuiltIn(etcd_machine::BACKUP_ROLE)])?;
    let (cut, is_anonymous) = (json::query(&request, "cut"), caller.name().is_none() && !allows_anonymous);
    let export = match cut {
        Some(cut) => backups.cluster.export_from(backups.offered(&cut, &name), &name, is_anonymous).await,
        None => backups.cluster.export(&name, is_anonymous).await,
    };
    let export = export.map_err(export_refusal)?;
    caller.audit(format_args!("exported the keyspace {name}"));
    let mut response = Response::builder().header(header::CONTENT_TYPE, MEDIA_TYPE);
    for gap in &export.gaps {
        response = response.header(GAP_HEADER, utf8_percent_encode(gap, ESCAPED).to_string());
    }
    let data = export
        .data
        .inspect_err(move |error| tracing::warn!(keyspace = name, "an export has failed: {error}"));
    response.body(StreamBody::new(data.map_ok(Frame::data)).boxed_unsync()).map_err(ApiError::unavailable)
}

async fn restore_users(cluster: Arc<Cluster>, caller: Identity, request: Request<Body>) -> Outcome {
    let (keyspaces, rows) =
        (cluster.keyspaces(), json::read_bytes(request.into_body(), USERS_BYTES_MAX).await?);
    let default = keyspaces.default_store();
    default.read_barrier(TIMEOUT).await.map_err(StoreError::from)?;
    if !default.trusts_peers() {
        return Err(unsupported("under PBFT, users cannot be restored as they were stored"));
    }
    let table = default.reader().by(Caller::Server).auth_table(false).map_err(StoreError::from)?;
    let table = table.with_backup(rows).map_err(ApiError::invalid)?;
    let command = Command::Cluster(ClusterChange::CopyAuth(table));
    let applied = default.propose(command.by(Caller::Server), TIMEOUT).await.map_err(StoreError::from)?;
    if applied.result.map_err(StoreError::from)? != (etcd_machine::Response::Cluster { is_changed: true }) {
        return Err(ApiError::unavailable("users or roles were changed meanwhile"));
    }
    keyspaces.publish_users().await;
    caller.audit(format_args!("restored users and roles"));
    Ok(json::ok(&serde_json::json!({})))
}

async fn hide(cluster: Arc<Cluster>, caller: Identity, request: Request<Body>) -> Outcome {
    if path_parameter(&request, "keyspace") != SYSTEM {
        return Err(ApiError::invalid(format_args!("only {SYSTEM} can be hidden")));
    }
    cluster.keyspaces().begin_restore().await.map_err(refusal)?;
    caller.audit(format_args!("began to restore the keyspace {SYSTEM}"));
    crate::pause::confirm(&cluster).await?;
    Ok(json::ok(&serde_json::json!({})))
}

async fn replace(cluster: Arc<Cluster>, caller: Identity, request: Request<Body>) -> Outcome {
    let name = path_parameter(&request, "keyspace").to_owned();
    let body = json::read_bytes(request.into_body(), REPLACEMENT_BYTES_MAX).await?;
    let Replacement { with } = serde_json::from_slice(&body).map_err(ApiError::invalid)?;
    let exchange = |catalog: &Catalog| {
        let model_of = |name: &str| {
            catalog.keyspace(name).filter(|it| it.ring.is_none() && it.name != SYSTEM).map(|it| &it.model)
        };
        if name == with || model_of(&name).is_none() || model_of(&name) != model_of(&with) {
            return Err(KeyspaceError::Invalid(
                "it takes two keyspaces of one model, with shards, and neither may be system".to_owned(),
            ));
        }
        if catalog.keyspace(&with).is_some_and(keyspaces::Keyspace::is_memory_only) {
            return Err(KeyspaceError::Invalid(format!(
                "keyspace {with:?} has no files, and would lose its data with its name"
            )));
        }
        Ok(catalog.replace(&name, &with)?)
    };
    let keyspaces = cluster.keyspaces();
    exchange(&keyspaces.current_catalog().await.map_err(refusal)?).map_err(refusal)?;
    keyspaces.announce_deletion(&name, caller.name()).await;
    keyspaces.update_catalog(|catalog, _| exchange(catalog)).await.map_err(refusal)?;
    caller.audit(format_args!("replaced the keyspace {name} with {with}"));
    // Otherwise a member could still acknowledge a write to the old data after this answer.
    let unconfirmed = keyspaces.await_gone(&with).await;
    Ok(json::ok(&serde_json::json!({ "unconfirmed": unconfirmed })))
}

pub(crate) fn export_refusal(error: io::Error) -> ApiError {
    match error.kind() {
        io::ErrorKind::NotFound => ApiError::not_found(error),
        io::ErrorKind::PermissionDenied => ApiError::denied(error),
        io::ErrorKind::Unsupported => unsupported(error),
        _ => ApiError::unavailable(error),
    }
}

fn refusal(error: KeyspaceError) -> ApiError {
    match error {
        KeyspaceError::Invalid(_) | KeyspaceError::NotFound(_) | KeyspaceError::Catalog(_) => {
            ApiError::invalid(error)
        }
        _ => ApiError::unavailable(error),
    }
}

fn unsupported(message: impl std::fmt::Display) -> ApiError {
    ApiError::new(StatusCode::PRECONDITION_FAILED, "not_upgraded", message)
}
