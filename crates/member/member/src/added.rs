//! Keeps the name that `members add` was given, until that member has started. etcd's call takes none.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_types::placement::ADDED_MEMBERS_PATH;
use http::Request;
use keyspaces::Keyspaces;
use service_kit::{ApiError, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler};

const RECORD: &str = "added";
const NAME_BYTES_MAX: usize = 1024;

/// By the member's id, in hexadecimal.
type Names = BTreeMap<String, String>;

pub(crate) fn routes(keyspaces: &Keyspaces) -> [Route; 2] {
    let keyspaces = Arc::new(keyspaces.clone());
    let schema = || Schema::literal(r#"{"type": "object", "additionalProperties": {"type": "string"}}"#, &[]);
    let describe =
        |id, summary| Operation::new("keyspaces", id, summary).response(200, "The names, by id.", schema());
    let describe_list = describe("listAddedMembers", "List the names of members that have not started");
    let describe_add = describe("nameAddedMembers", "Name members that have not started")
        .body(schema())
        .error(409, "The cluster's version is below 6.");
    [
        Route::get(ADDED_MEMBERS_PATH, Access::Root, Some(describe_list), handler(&keyspaces, list)),
        Route::post(ADDED_MEMBERS_PATH, Access::Root, Some(describe_add), handler(&keyspaces, add)),
    ]
}

async fn list(keyspaces: Arc<Keyspaces>, _: Identity, _: Request<Body>) -> Outcome {
    Ok(json::ok(&read(&keyspaces, Names::new()).await?.1))
}

async fn add(keyspaces: Arc<Keyspaces>, _: Identity, request: Request<Body>) -> Outcome {
    let added: Names = json::read(request.into_body()).await?;
    if added.values().any(|name| name.len() > NAME_BYTES_MAX) {
        return Err(ApiError::invalid(format_args!("a name has at most {NAME_BYTES_MAX} bytes")));
    }
    if !keyspaces.default_store().trusts_peers() {
        return Err(ApiError::conflict("such names are not stored under PBFT"));
    }
    loop {
        let (generation, names) = read(&keyspaces, added.clone()).await?;
        let bytes = serde_json::to_vec(&names).map_err(ApiError::internal)?;
        if keyspaces.set_record(RECORD, generation, bytes.into()).await.map_err(ApiError::unavailable)? {
            return Ok(json::ok(&names));
        }
    }
}

/// The record's generation, and its names with the `added` ones. Members that have started or left are omitted.
async fn read(keyspaces: &Keyspaces, added: Names) -> Result<(u64, Names), ApiError> {
    let timeout = keyspaces::request_timeout(keyspaces.config().election_timeout);
    keyspaces.default_store().read_barrier(timeout).await.map_err(ApiError::unavailable)?;
    let record = keyspaces.record(RECORD).map_err(ApiError::unavailable)?;
    let mut names = match record.generation {
        0 => Names::new(),
        _ => serde_json::from_slice(&record.bytes).map_err(ApiError::internal)?,
    };
    names.extend(added);
    let members = keyspaces.default_store().members();
    names.retain(|id, _| members.iter().any(|it| it.name.is_empty() && format!("{:x}", it.id.0) == *id));
    Ok((record.generation, names))
}
