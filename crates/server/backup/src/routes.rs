//! The routes that `althing snapshot` calls. The exports check their caller against this member's own copy of the users.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use api_types::backup::manifest::{EXPORT_PATH, GAP_HEADER, Manifest, RESTORE_USERS_PATH};
use futures_util::TryStreamExt;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use keyspaces::Feature;
use kv::{Caller, ClusterChange, Command, Need};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use service_kit::{ApiError, Identity, Route, StoreError, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};

use crate::live::Cluster;

const MEDIA_TYPE: &str = "application/octet-stream";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Users and roles go through the log in one entry.
const USERS_BYTES_MAX: usize = 32 << 20;
const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn routes(cluster: &Arc<Cluster>, allows_anonymous: bool) -> Vec<Route> {
    let access = "Needs the role althing:backup or root, and no quorum.";
    let describe_list =
        Operation::new("backup", "listExports", "List the keyspaces that a backup should hold")
            .description(access)
            .response(200, "The keyspaces, and how they were created.", Schema::of::<Manifest>());
    let describe_export =
        Operation::new("backup", "exportReplicas", "Download a keyspace from its best replicas")
            .description(access)
            .path("keyspace", Schema::STRING, "A keyspace of any model.")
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
    vec![
        Route::get(
            EXPORT_PATH,
            Access::LocalUser,
            Some(describe_list),
            handler(&(cluster.clone(), allows_anonymous), list),
        ),
        Route::get(
            &format!("{EXPORT_PATH}/{{keyspace}}"),
            Access::LocalUser,
            Some(describe_export),
            handler(&(cluster.clone(), allows_anonymous), export),
        ),
        Route::post(RESTORE_USERS_PATH, Access::Root, Some(describe_users), handler(cluster, restore_users)),
    ]
}

async fn list(
    (cluster, allows_anonymous): (Arc<Cluster>, bool),
    caller: Identity,
    _: Request<Body>,
) -> Outcome {
    let mut manifest = cluster.manifest().await.map_err(ApiError::unavailable)?;
    caller.require(&[Need::BuiltIn(kv::BACKUP_ROLE)])?;
    // The export of a keyspace with secrets is refused to this caller, so no backup lacks them.
    if caller.name().is_none() && !allows_anonymous {
        for entry in &mut manifest.keyspaces {
            entry.options = keyspaces::hide_secrets(&entry.options);
        }
    }
    Ok(json::ok(&manifest))
}

async fn export(
    (cluster, allows_anonymous): (Arc<Cluster>, bool),
    caller: Identity,
    request: Request<Body>,
) -> Outcome {
    let name = path_parameter(&request, "keyspace").to_owned();
    caller.require(&[Need::BuiltIn(kv::BACKUP_ROLE)])?;
    let export = cluster.export(&name, caller.name().is_none() && !allows_anonymous).await.map_err(
        |error| match error.kind() {
            io::ErrorKind::NotFound => ApiError::not_found(error),
            io::ErrorKind::PermissionDenied => ApiError::denied(error),
            io::ErrorKind::Unsupported => not_upgraded(error),
            _ => ApiError::unavailable(error),
        },
    )?;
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
        (&cluster.replicas.keyspaces, json::read_bytes(request.into_body(), USERS_BYTES_MAX).await?);
    let default = keyspaces.default_store();
    default.read_barrier(TIMEOUT).await.map_err(StoreError::from)?;
    if !default.version().has(Feature::RestoredUsers) {
        return Err(not_upgraded(
            "users can be restored as they were stored after `althing upgrade finalize`",
        ));
    }
    let table = default.reader().by(Caller::Server).auth_table(false).map_err(StoreError::from)?;
    let command =
        Command::Cluster(ClusterChange::CopyAuth(table.with_backup(rows).map_err(ApiError::invalid)?));
    let applied = default.propose(command.by(Caller::Server), TIMEOUT).await.map_err(StoreError::from)?;
    if applied.result.map_err(StoreError::from)? != (kv::Response::Cluster { is_changed: true }) {
        return Err(ApiError::unavailable("users or roles were changed meanwhile"));
    }
    keyspaces.publish_users().await;
    caller.audit(format_args!("restored users and roles"));
    Ok(json::ok(&serde_json::json!({})))
}

pub(crate) fn not_upgraded(message: impl std::fmt::Display) -> ApiError {
    ApiError::new(StatusCode::PRECONDITION_FAILED, "not_upgraded", message)
}
