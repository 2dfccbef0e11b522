//! The OpenAPI operations of the coordinator.

use serving::routes::{Operation, Schema};

use super::resources::{Add, Role};

const NAME: Schema =
    Schema::literal(r#"{"type": "string", "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"}"#, &[]);
const REFUSED: &str = "The error `aborted` or `heuristic`, with the transaction's fields; or `conflict`, if it has committed already.";

pub fn list_transactions() -> Operation {
    Operation::new("transactions", "listTransactions", "List the caller's open and recent transactions; root sees all")
        .query("open", Schema::of::<bool>(), "Only those that are unfinished or have unacknowledged damage.")
        .query("limit", Schema::literal(r#"{"type": "integer", "minimum": 1, "maximum": 1000, "default": 100}"#, &[]), "")
        .response(200, "Open ones first, oldest first; then finished ones, newest first.", Schema::literal(r##"{
                "type": "object",
                "required": ["transactions"],
                "properties": {"transactions": {"type": "array", "items": {"$ref": "#/components/schemas/Transaction"}}}
            }"##, &[TRANSACTION]))
}

pub fn run_transaction() -> Operation {
    Operation::new("transactions", "runTransaction", "Run a whole transaction")
        .body(Schema::literal(r##"{
                "type": "object",
                "required": ["operations"],
                "properties": {
                    "id": {
                        "type": "string",
                        "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$",
                        "description": "Makes a repetition safe: it gets the first outcome. Another request with the same id gets 422. It must not start with `tx.` or `orphan.`."
                    },
                    "operations": {
                        "type": "array",
                        "items": {"$ref": "#/components/schemas/TransactionOperation"},
                        "maxItems": 256,
                        "minItems": 1
                    },
                    "protocol": {
                        "type": "string",
                        "enum": ["2pc", "3pc"],
                        "default": "2pc",
                        "description": "3PC is for HTTP services only."
                    },
                    "concurrency": {
                        "type": "string",
                        "enum": ["optimistic", "pessimistic", "timestamp"],
                        "default": "optimistic",
                        "description": "The concurrency control for keys."
                    },
                    "timeout_ms": {
                        "type": "integer",
                        "minimum": 1,
                        "maximum": 300000,
                        "default": 30000,
                        "description": "The transaction aborts if it is undecided after this long."
                    },
                    "retry_of": {"type": "string", "description": "An aborted transaction whose age this one keeps."}
                },
                "additionalProperties": false
            }"##, &[TRANSACTION_OPERATION]))
        .response(200, "It committed.", TRANSACTION)
        .response(409, REFUSED, REFUSAL)
}

pub fn begin_transaction() -> Operation {
    Operation::new("transactions", "beginTransaction", "Begin a step-by-step transaction")
        .body(Schema::literal(r#"{
                "type": "object",
                "properties": {
                    "protocol": {
                        "type": "string",
                        "enum": ["2pc", "3pc"],
                        "default": "2pc",
                        "description": "3PC is for HTTP services only."
                    },
                    "concurrency": {
                        "type": "string",
                        "enum": ["optimistic", "pessimistic", "timestamp"],
                        "default": "optimistic",
                        "description": "The concurrency control for keys."
                    },
                    "timeout_ms": {
                        "type": "integer",
                        "minimum": 1,
                        "maximum": 300000,
                        "default": 30000,
                        "description": "The transaction aborts if it is undecided after this long."
                    },
                    "retry_of": {"type": "string", "description": "An aborted transaction whose age this one keeps."}
                },
                "additionalProperties": false
            }"#, &[]))
        .response(200, "The active transaction, with its id.", TRANSACTION)
}

pub fn show_transaction() -> Operation {
    Operation::new("transactions", "showTransaction", "Show a transaction with its timeline")
        .path("id", NAME, "")
        .response(200, "The transaction.", TRANSACTION)
}

pub fn execute_operations() -> Operation {
    Operation::new("transactions", "executeOperations", "Read and write in an active transaction")
        .description("A failing operation aborts the transaction. Do not repeat this request after a lost answer: abort instead.")
        .path("id", NAME, "")
        .body(Schema::literal(r##"{
                "type": "object",
                "required": ["operations"],
                "properties": {
                    "operations": {
                        "type": "array",
                        "items": {"$ref": "#/components/schemas/TransactionOperation"},
                        "maxItems": 256
                    }
                },
                "additionalProperties": false
            }"##, &[TRANSACTION_OPERATION]))
        .response(200, "They ran.", Schema::literal(r##"{
                "type": "object",
                "required": ["results"],
                "properties": {
                    "results": {
                        "type": "array",
                        "items": {"$ref": "#/components/schemas/TransactionResult"},
                        "description": "One for each operation."
                    }
                }
            }"##, &[TRANSACTION_RESULT]))
        .response(409, REFUSED, REFUSAL)
}

pub fn commit_transaction() -> Operation {
    Operation::new("transactions", "commitTransaction", "Commit a step-by-step transaction")
        .description(
            "May be repeated. Within the retention time, 404 means that a change of leader rolled it back.",
        )
        .path("id", NAME, "")
        .response(200, "It committed.", TRANSACTION)
        .response(409, REFUSED, REFUSAL)
}

pub fn abort_transaction() -> Operation {
    Operation::new("transactions", "abortTransaction", "Roll back a transaction")
        .path("id", NAME, "")
        .response(200, "It aborted.", TRANSACTION)
        .response(409, REFUSED, REFUSAL)
}

pub fn resolve_transaction() -> Operation {
    Operation::new(
        "transactions",
        "resolveTransaction",
        "Finish a stuck transaction, or acknowledge its damage (root)",
    )
    .path("id", NAME, "")
    .body(Schema::literal(
        r#"{
                "type": "object",
                "required": ["action"],
                "properties": {
                    "action": {"type": "string", "enum": ["commit", "rollback", "forget"]},
                    "force": {
                        "type": "boolean",
                        "description": "Also go against the decision, or abandon unfinished branches."
                    }
                },
                "additionalProperties": false
            }"#,
        &[],
    ))
    .response(200, "The transaction, with its timeline.", TRANSACTION)
}

pub fn list_resources() -> Operation {
    Operation::new("resources", "listResources", "List the resources that the caller may use")
        .response(200, "The resources.", Schema::literal(r##"{
                "type": "object",
                "required": ["resources"],
                "properties": {"resources": {"type": "array", "items": {"$ref": "#/components/schemas/Resource"}}}
            }"##, &[RESOURCE]))
}

pub fn add_resource() -> Operation {
    Operation::new(
        "resources",
        "addResource",
        "Register a database or an HTTP service, after checking its settings (root)",
    )
    .body(Schema::of::<Add>())
    .response(200, "It is registered.", RESOURCE)
}

pub fn remove_resource() -> Operation {
    Operation::new("resources", "removeResource", "Remove a resource that has no unfinished branch (root)")
        .path("name", NAME, "")
        .query("force", Schema::of::<bool>(), "Even if it is unreachable or has branches.")
        .response(200, "It is removed.", Schema::literal(r#"{"type": "object", "properties": {"name": {"type": "string"}, "removed": {"const": true}}}"#, &[]))
}

pub fn grant_resource() -> Operation {
    Operation::new("resources", "grantResource", "Let a role use a resource (root)")
        .path("name", NAME, "")
        .body(Schema::of::<Role>())
        .response(200, "The resource.", RESOURCE)
}

pub fn revoke_resource() -> Operation {
    Operation::new("resources", "revokeResource", "Take that right away (root)")
        .path("name", NAME, "")
        .body(Schema::of::<Role>())
        .response(200, "The resource.", RESOURCE)
}

const TRANSACTION: Schema = Schema::named(
    "Transaction",
    r##"{
        "type": "object",
        "required": ["id", "state", "finished", "heuristic", "protocol", "concurrency", "branches"],
        "properties": {
            "id": {"type": "string"},
            "state": {"type": "string", "enum": ["active", "preparing", "pre_committed", "committed", "aborted"]},
            "finished": {"type": "boolean", "description": "Whether it is decided and every branch has ended."},
            "heuristic": {"type": "boolean", "description": "Whether a branch ended against the decision, or may have."},
            "protocol": {"type": "string", "enum": ["2pc", "3pc"]},
            "concurrency": {"type": "string", "enum": ["optimistic", "pessimistic", "timestamp"]},
            "began_at_ms": {"type": "integer"},
            "user": {"type": "string"},
            "reason": {
                "type": "object",
                "description": "Why it aborted.",
                "required": ["kind", "message"],
                "properties": {
                    "kind": {
                        "type": "string",
                        "enum": ["invalid", "forbidden", "rejected", "conflict", "timeout", "unavailable"],
                        "description": "After conflict, timeout and unavailable, a new transaction may succeed."
                    },
                    "message": {"type": "string"}
                }
            },
            "branches": {
                "type": "array",
                "items": {
                    "type": "object",
                    "required": ["xid", "state", "heuristic"],
                    "properties": {
                        "resource": {"type": "string"},
                        "keyspace": {"type": "string"},
                        "xid": {"type": "string"},
                        "state": {
                            "type": "string",
                            "enum": [
                                "active",
                                "prepared",
                                "committed",
                                "rolled_back",
                                "mixed",
                                "unknown",
                                "abandoned"
                            ]
                        },
                        "heuristic": {"type": "boolean"},
                        "error": {"type": "string", "description": "Why the last try to finish it failed."}
                    }
                }
            },
            "results": {
                "type": "array",
                "items": {"$ref": "#/components/schemas/TransactionResult"},
                "description": "One for each operation of a one-shot transaction. A repetition may lack them if they exceed 4 KiB."
            },
            "timeline": {
                "type": "array",
                "items": {
                    "type": "object",
                    "required": ["at_ms", "event"],
                    "properties": {"at_ms": {"type": "integer"}, "event": {"type": "string"}}
                }
            }
        }
    }"##,
    &[TRANSACTION_RESULT],
);

const TRANSACTION_RESULT: Schema = Schema::named(
    "TransactionResult",
    r#"{
        "type": "object",
        "properties": {
            "count": {"type": "integer", "description": "Rows that a statement matched or returned."},
            "columns": {"type": "array", "items": {"type": "string"}},
            "rows": {"type": "array", "items": {"type": "array", "items": {}}},
            "value": {"description": "What `get` read; null if the key does not exist."}
        }
    }"#,
    &[],
);

const TRANSACTION_OPERATION: Schema = Schema::named(
    "TransactionOperation",
    r#"{
        "oneOf": [
            {
                "type": "object",
                "required": ["resource", "sql"],
                "properties": {
                    "resource": {"type": "string"},
                    "sql": {
                        "type": "string",
                        "description": "One statement, with $1 placeholders for PostgreSQL and ? for MariaDB."
                    },
                    "params": {
                        "type": "array",
                        "items": {},
                        "description": "Bound in order. Arrays and objects are bound as JSON text."
                    },
                    "rows": {
                        "type": "integer",
                        "minimum": 0,
                        "description": "Abort unless the statement matches exactly this many rows."
                    }
                },
                "additionalProperties": false
            },
            {
                "type": "object",
                "required": ["resource", "payload"],
                "properties": {
                    "resource": {"type": "string"},
                    "payload": {"description": "Sent to an HTTP service in the first phase."}
                },
                "additionalProperties": false
            },
            {
                "type": "object",
                "required": ["get"],
                "properties": {"keyspace": {"type": "string", "default": "default"}, "get": {"type": "string"}},
                "additionalProperties": false
            },
            {
                "type": "object",
                "required": ["put", "value"],
                "properties": {
                    "keyspace": {"type": "string", "default": "default"},
                    "put": {"type": "string"},
                    "value": {"type": "string"}
                },
                "additionalProperties": false
            },
            {
                "type": "object",
                "required": ["delete"],
                "properties": {"keyspace": {"type": "string", "default": "default"}, "delete": {"type": "string"}},
                "additionalProperties": false
            },
            {
                "type": "object",
                "required": ["check", "value"],
                "properties": {
                    "keyspace": {"type": "string", "default": "default"},
                    "check": {"type": "string"},
                    "value": {
                        "type": ["string", "null"],
                        "description": "Abort unless the key has this value; null: unless it is absent."
                    }
                },
                "additionalProperties": false
            }
        ]
    }"#,
    &[],
);

const RESOURCE: Schema = Schema::named(
    "Resource",
    r#"{
        "type": "object",
        "required": ["name", "kind", "url", "roles", "prepared"],
        "properties": {
            "name": {"type": "string"},
            "kind": {"type": "string", "enum": ["postgresql", "mariadb", "http"]},
            "url": {"type": "string", "description": "Without the password."},
            "roles": {"type": "array", "items": {"type": "string"}},
            "prepared": {"type": "integer", "description": "This cluster's prepared branches at the last scan."},
            "scan_error": {"type": ["string", "null"]},
            "warnings": {"type": "array", "items": {"type": "string"}, "description": "Only in the answer to adding it."}
        }
    }"#,
    &[],
);

const REFUSAL: Schema = Schema::literal(
    r##"{
        "anyOf": [
            {
                "allOf": [
                    {"$ref": "#/components/schemas/Error"},
                    {"$ref": "#/components/schemas/Transaction"}
                ]
            },
            {"$ref": "#/components/schemas/Error"}
        ]
    }"##,
    &[Schema::ERROR, TRANSACTION],
);
