//! The OpenAPI operations of keyspaces, placement, RDB files and the doctor.

use api_types::fork::Restored;
use api_types::history::History;
use api_types::keyspace::{CreateRequest, KeyspaceInfo, KeyspaceList};
use api_types::placement::Placement;
use api_types::rdb::Contents;
use api_types::reshard::{Progress, ReshardRequest};
use serving::routes::{Operation, Schema};

/// `GET /althing/v1/keyspaces`.
pub(crate) fn list_keyspaces() -> Operation {
    Operation::new("keyspaces", "listKeyspaces", "List the keyspaces").response(
        200,
        "All keyspaces, default first.",
        Schema::of::<KeyspaceList>(),
    )
}

/// `POST /althing/v1/keyspaces`.
pub(crate) fn create_keyspace() -> Operation {
    Operation::new(
        "keyspaces",
        "createKeyspace",
        "Create a keyspace and wait until it serves; needs the role root",
    )
    .body(Schema::of::<CreateRequest>())
    .response(201, "The new keyspace.", Schema::of::<KeyspaceInfo>())
}

/// `GET /althing/v1/keyspaces/{name}`.
pub(crate) fn show_keyspace() -> Operation {
    Operation::new("keyspaces", "showKeyspace", "Show a keyspace")
        .path("name", Schema::literal(r#"{"type": "string", "pattern": "^[a-z][a-z0-9_-]{0,62}$"}"#, &[]), "")
        .response(200, "The keyspace.", Schema::of::<KeyspaceInfo>())
}

/// `DELETE /althing/v1/keyspaces/{name}`.
pub(crate) fn delete_keyspace() -> Operation {
    Operation::new("keyspaces", "deleteKeyspace", "Delete a keyspace and all its data; needs the role root")
        .path("name", Schema::literal(r#"{"type": "string", "pattern": "^[a-z][a-z0-9_-]{0,62}$"}"#, &[]), "")
        .query("force", Schema::literal(r#"{"type": "boolean", "default": false}"#, &[]), "Delete it even if transactions are prepared in it.")
        .query("keep_users", Schema::literal(r#"{"type": "boolean", "default": false}"#, &[]), "Keep its grants and a Redis keyspace's users, for a keyspace that takes its place.")
        .error(409, "A transaction is prepared in it.")
        .response(200, "It is deleted.", Schema::literal(r#"{"type": "object", "required": ["deleted"], "properties": {"deleted": {"type": "string"}, "deleted_users": {"type": "array", "items": {"type": "string"}}, "revoked_from_roles": {"type": "array", "items": {"type": "string"}}}}"#, &[]))
}

/// `GET /althing/v1/keyspaces/{name}/reshard`.
pub(crate) fn get_reshard() -> Operation {
    Operation::new("keyspaces", "getReshard", "Show how far a reshard has come")
        .path("name", Schema::STRING, "A keyspace of the model redis.")
        .response(200, "The progress; its state is done if no reshard runs.", Schema::of::<Progress>())
}

/// `POST /althing/v1/keyspaces/{name}/reshard`.
pub(crate) fn begin_reshard() -> Operation {
    Operation::new("keyspaces", "beginReshard", "Begin to change the number of shards; needs the role root")
        .description("Answers 409 with the code reshard_running while another reshard of the keyspace runs.")
        .path("name", Schema::STRING, "A keyspace of the model redis.")
        .body(Schema::of::<ReshardRequest>())
        .response(
            200,
            "The reshard has begun, or the keyspace has that many shards.",
            Schema::of::<Progress>(),
        )
}

/// `DELETE /althing/v1/keyspaces/{name}/reshard`.
pub(crate) fn cancel_reshard() -> Operation {
    Operation::new("keyspaces", "cancelReshard", "Cancel a reshard; needs the role root")
        .description("The slots that have moved stay where they are. Answers 409 if no reshard runs.")
        .path("name", Schema::STRING, "A keyspace of the model redis.")
        .response(200, "The reshard ends once the slots on their way have arrived.", Schema::of::<Progress>())
}

/// `POST /althing/v1/fork/restored`.
pub(crate) fn record_restore() -> Operation {
    Operation::new("fork", "recordRestore", "End a restore, and record its fork")
        .query(
            api_types::fork::SOURCE_PARAMETER,
            Schema::STRING,
            "The `cluster_id` of the backup's manifest. A whole cluster with another id counts as a drill.",
        )
        .body(Schema::of::<Restored>())
        .response(200, "The history that it has begun.", Schema::of::<History>())
        .error(409, "The cluster is a mirror, or its version is too low for a drill.")
}

/// `POST /althing/v1/keyspaces/system/restored`.
pub(crate) fn finish_restore() -> Operation {
    Operation::new(
        "keyspaces",
        "finishRestore",
        "End a restore, so that the services may use the keyspace system; needs the role root",
    )
    .query(
        "resume",
        Schema::literal(r#"{"type": "boolean", "default": false}"#, &[]),
        "Let open work go on at once, instead of leaving it in doubt.",
    )
    .response(200, "The keyspace system.", Schema::of::<KeyspaceInfo>())
}

/// `GET /althing/v1/placement`.
pub(crate) fn show_placement() -> Operation {
    Operation::new("keyspaces", "showPlacement", "The members' zones and loads, the hosts of each shard, the moves that are due, and what the loss of each zone would stop")
        .query("drain", Schema::STRING, "Plan as if the member with this hexadecimal id were being drained.")
        .query("local", Schema::literal(r#"{"type": "boolean", "default": false}"#, &[]), "Answer from what this member knows, which needs no quorum.")
        .response(200, "The placement.", Schema::of::<Placement>())
}

/// `PUT /althing/v1/placement/drains/{id}`.
pub(crate) fn drain_member() -> Operation {
    Operation::new("keyspaces", "drainMember", "Start draining a member; needs the role root")
        .path("id", Schema::STRING, "The member's id, in hexadecimal.")
        .response(
            200,
            "The change is recorded. The replicas move afterwards.",
            Schema::literal(
                r#"{
                "type": "object",
                "required": ["id", "draining"],
                "properties": {"id": {"type": "string"}, "draining": {"type": "boolean"}}
            }"#,
                &[],
            ),
        )
}

/// `DELETE /althing/v1/placement/drains/{id}`.
pub(crate) fn undrain_member() -> Operation {
    Operation::new("keyspaces", "undrainMember", "Let a member take replicas again; needs the role root")
        .path("id", Schema::STRING, "The member's id, in hexadecimal.")
        .response(
            200,
            "The change is recorded. The replicas move afterwards.",
            Schema::literal(
                r#"{
                "type": "object",
                "required": ["id", "draining"],
                "properties": {"id": {"type": "string"}, "draining": {"type": "boolean"}}
            }"#,
                &[],
            ),
        )
}

/// `GET /althing/v1/redis/{keyspace}`.
pub(crate) fn count_redis_keys() -> Operation {
    Operation::new("redis", "countRedisKeys", "Count the keys of a Redis keyspace")
        .description("Needs the role root.")
        .path("keyspace", Schema::STRING, "A keyspace of the model redis.")
        .response(200, "Its size.", Schema::of::<Contents>())
}

/// `GET /althing/v1/redis/{keyspace}/rdb`.
pub(crate) fn export_rdb() -> Operation {
    Operation::new("redis", "exportRdb", "Download a Redis keyspace as an RDB file")
        .description("Needs the role root.")
        .path("keyspace", Schema::STRING, "A keyspace of the model redis.")
        .response_as(
            200,
            "The file. Verify its checksum: a download can break off.",
            "application/octet-stream",
            Schema::ANY,
        )
}

/// `POST /althing/v1/redis/{keyspace}/import`.
pub(crate) fn import_rdb_part() -> Operation {
    Operation::new(
        "redis",
        "importRdbPart",
        "Load a part of an RDB file, in the internal format of althing import",
    )
    .description("Needs the role root. Refused during a reshard.")
    .path("keyspace", Schema::STRING, "A keyspace of the model redis.")
    .body_as("application/octet-stream", Schema::ANY)
    .status(200, "Loaded.")
}

/// `GET /althing/v1/doctor`.
pub(crate) fn doctor() -> Operation {
    Operation::new("dashboard", "doctor", "The findings of althing doctor, as this member sees the cluster")
        .response(
            200,
            "The findings.",
            Schema::literal(
                r#"{
                "type": "object",
                "properties": {
                    "findings": {
                        "type": "array",
                        "items": {
                            "type": "object",
                            "properties": {
                                "about": {"type": "string"},
                                "verdict": {"enum": ["ok", "wrong", "unknown"]},
                                "finding": {"type": "string"},
                                "remedy": {"type": ["string", "null"]},
                                "severity": {"type": ["string", "null"], "description": "warning or critical, if it needs attention."},
                                "condition": {"type": ["string", "null"], "description": "The name of the condition that it reports."}
                            }
                        }
                    },
                    "problems": {
                        "type": "array",
                        "description": "The findings that need attention, merged by their cause. Outages come first.",
                        "items": {
                            "type": "object",
                            "properties": {
                                "about": {"type": "string"},
                                "severity": {"enum": ["warning", "critical"]},
                                "cause": {"type": "string"},
                                "effects": {"type": "array", "items": {"type": "string"}},
                                "routes": {
                                    "type": "array",
                                    "description": "The gateway's routes that fail because of it.",
                                    "items": {"type": "string"}
                                },
                                "remedy": {"type": ["string", "null"]},
                                "subject": {
                                    "type": ["object", "null"],
                                    "properties": {"kind": {"type": "string"}, "id": {"type": "string"}}
                                }
                            }
                        }
                    }
                }
            }"#,
                &[],
            ),
        )
}
