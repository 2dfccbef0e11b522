//! The OpenAPI operations of the monitor. The events are types of the pure crate `anomaly`, which does not depend on schemars.

use serving::routes::{Operation, Schema};

use crate::silences::{NewSilence, Silence};

/// `POST /althing/v1/anomalies/silences`.
pub(crate) fn add_silence() -> Operation {
    Operation::new("anomalies", "addSilence", "Keep the events of one cause out of the metrics for a time")
        .body(Schema::of::<NewSilence>())
        .response(200, "The silence.", Schema::of::<Silence>())
}

/// `DELETE /althing/v1/anomalies/silences/{id}`.
pub(crate) fn remove_silence() -> Operation {
    Operation::new("anomalies", "removeSilence", "End a silence").path("id", Schema::STRING, "").response(
        200,
        "The silence.",
        Schema::of::<Silence>(),
    )
}

/// `GET /althing/v1/anomalies`.
pub(crate) fn list_anomalies() -> Operation {
    Operation::new("anomalies", "listAnomalies", "List the cluster's anomalies and possible intrusions")
        .description("Needs the role althing:monitoring or root. Any member answers for the whole cluster.")
        .query(
            "limit",
            Schema::literal(r#"{"type": "integer", "minimum": 1, "maximum": 200, "default": 100}"#, &[]),
            "",
        )
        .response(
            200,
            "The events, newest first.",
            Schema::literal(
                r##"{
                "type": "object",
                "required": ["events", "unanswered"],
                "properties": {
                    "events": {"type": "array", "items": {"$ref": "#/components/schemas/AnomalyEvent"}},
                    "silences": {"type": "array", "items": {"$ref": "#/components/schemas/Silence"}},
                    "silenced": {"type": "array", "description": "The ids of the events that they cover.", "items": {"type": "string"}},
                    "unanswered": {
                        "type": "array",
                        "description": "Members that are down or paused.",
                        "items": {"type": "string"}
                    }
                }
            }"##,
                &[ANOMALY_EVENT],
            ),
        )
}

const ANOMALY_EVENT: Schema = Schema::named(
    "AnomalyEvent",
    r##"{
        "type": "object",
        "required": [
            "id",
            "revision",
            "kind",
            "cause",
            "summary",
            "member",
            "route",
            "started_ms",
            "updated_ms",
            "ended_ms",
            "reported_by",
            "findings",
            "evidence"
        ],
        "properties": {
            "id": {"type": "string"},
            "revision": {"type": "integer", "description": "Grows with every change."},
            "kind": {"type": "string", "enum": ["anomaly", "intrusion"]},
            "cause": {
                "type": "string",
                "description": "The likeliest cause, such as slow_disk or failed_logins. Later releases may add causes."
            },
            "summary": {"type": "string", "description": "One sentence. It may contain names that clients chose."},
            "member": {
                "type": ["string", "null"],
                "description": "The member that differs from its peers, if exactly one does."
            },
            "route": {"type": ["string", "null"]},
            "started_ms": {"type": "integer", "description": "When the first sign appeared, in Unix milliseconds."},
            "updated_ms": {"type": "integer", "description": "When a sign was last seen, in Unix milliseconds."},
            "ended_ms": {
                "type": ["integer", "null"],
                "description": "Null while it lasts; then when it ended, in Unix milliseconds."
            },
            "reported_by": {"type": "string", "description": "The member whose audit log has it."},
            "findings": {
                "type": "array",
                "description": "Likeliest cause first; empty for an intrusion.",
                "items": {"$ref": "#/components/schemas/AnomalyFinding"}
            },
            "evidence": {
                "type": ["object", "null"],
                "description": "Null for an anomaly. Each list has at most 8 entries.",
                "required": ["count", "users", "addresses", "members", "details"],
                "properties": {
                    "count": {"type": "integer", "description": "The most attempts, or keys read, in one minute."},
                    "users": {"type": "array", "items": {"type": "string"}},
                    "addresses": {"type": "array", "items": {"type": "string"}},
                    "members": {"type": "array", "items": {"type": "string"}},
                    "details": {"type": "array", "items": {"type": "string"}}
                }
            }
        }
    }"##,
    &[ANOMALY_FINDING],
);

const ANOMALY_FINDING: Schema = Schema::named(
    "AnomalyFinding",
    r#"{
        "type": "object",
        "required": ["metric", "label", "unit", "member", "route", "value", "expected", "peers", "since_ms", "history"],
        "properties": {
            "metric": {"type": "string"},
            "label": {"type": "string"},
            "unit": {"type": "string", "enum": ["seconds", "per_second", "ratio", "bytes", "cores", "count"]},
            "member": {"type": "string"},
            "route": {"type": ["string", "null"]},
            "value": {"type": "number"},
            "expected": {
                "type": ["object", "null"],
                "description": "The band that was learnt.",
                "required": ["low", "high"],
                "properties": {"low": {"type": "number"}, "high": {"type": "number"}}
            },
            "peers": {"type": ["number", "null"], "description": "The median of the other members' values."},
            "since_ms": {"type": "integer", "description": "When it became abnormal, in Unix milliseconds."},
            "history": {
                "type": "array",
                "description": "Up to 60 pairs of Unix milliseconds and value, oldest first.",
                "items": {"type": "array", "items": {"type": "number"}}
            }
        }
    }"#,
    &[],
);
