//! The OpenAPI operations of the query API. The schemas are literals, since `trace-spans` does not depend on schemars.

use serving::routes::{Operation, Schema};

pub(crate) fn list_traces() -> Operation {
    Operation::new("traces", "listTraces", "Search all traces, or list the kept ones, newest first")
        .query(
            "limit",
            Schema::literal(r#"{"type": "integer", "minimum": 1, "maximum": 500, "default": 50}"#, &[]),
            "The most to list.",
        )
        .query(
            "reason",
            Schema::literal(r#"{"enum": ["error", "slow", "requested", "random"]}"#, &[]),
            "Why they are kept.",
        )
        .query("service", Schema::STRING, "Only those with a span of this service.")
        .query(
            "min_duration_ms",
            Schema::literal(r#"{"type": "number", "minimum": 0}"#, &[]),
            "Only those with a span at least this long.",
        )
        .query("request_id", Schema::STRING, "Only those with this X-Request-Id.")
        .query("id", Schema::STRING, "Only those whose id begins so.")
        .query("operation", Schema::STRING, "Only those with a span whose name contains this.")
        .query("attribute", Schema::STRING, "KEY=VALUE of a span, a resource or an event; VALUE may be one element of an array. It may be repeated, and all must match.")
        .query("from_ms", Schema::INTEGER, "Only those that end at or after this Unix time.")
        .query("to_ms", Schema::INTEGER, "Only those that start at or before it.")
        .response(
            200,
            "The traces.",
            Schema::literal(
                r##"{
                "type": "object",
                "required": ["traces", "unreachable"],
                "properties": {
                    "traces": {"type": "array", "items": {"$ref": "#/components/schemas/TraceSummary"}},
                    "reach": {
                        "type": "object",
                        "properties": {
                            "recent_unix_us": {"type": "integer"},
                            "sampled_unix_us": {"type": "integer"},
                            "slow_unix_us": {"type": "integer"},
                            "error_unix_us": {"type": "integer"}
                        },
                        "description": "For each class of traces, the time before which some may be missing."
                    },
                    "unreachable": {
                        "type": "array",
                        "items": {"type": "string"},
                        "description": "Members that did not answer."
                    }
                }
            }"##,
                &[TRACE_SUMMARY],
            ),
        )
}

pub(crate) fn get_trace() -> Operation {
    Operation::new("traces", "getTrace", "Read a trace with its critical path")
        .path(
            "id",
            Schema::literal(r#"{"type": "string", "pattern": "^[0-9a-fA-F]{6,32}$"}"#, &[]),
            "The id, or its beginning.",
        )
        .response(200, "The trace.", TRACE)
}

const TRACE_SUMMARY: Schema = Schema::named(
    "TraceSummary",
    r#"{
        "type": "object",
        "required": [
            "trace_id",
            "service",
            "name",
            "start_unix_us",
            "duration_us",
            "span_count",
            "reason",
            "error",
            "request_id"
        ],
        "properties": {
            "trace_id": {"type": "string"},
            "service": {"type": "string"},
            "name": {"type": "string"},
            "start_unix_us": {"type": "integer"},
            "duration_us": {"type": "integer"},
            "span_count": {"type": "integer"},
            "reason": {
                "enum": ["error", "slow", "requested", "random", null],
                "description": "Why it is kept; null if it is merely recent."
            },
            "error": {"type": ["string", "null"]},
            "request_id": {"type": ["string", "null"]}
        }
    }"#,
    &[],
);

const TRACE: Schema = Schema::named(
    "Trace",
    r##"{
        "allOf": [
            {"$ref": "#/components/schemas/TraceSummary"},
            {
                "type": "object",
                "required": ["dropped_spans", "unreachable", "spans", "critical_path"],
                "properties": {
                    "dropped_spans": {"type": "integer"},
                    "incomplete": {
                        "type": "array",
                        "items": {
                            "type": "object",
                            "required": ["kind", "message"],
                            "properties": {
                                "kind": {"enum": ["evicted", "forgotten", "unreachable", "too_large", "missing_parent"]},
                                "message": {"type": "string"}
                            }
                        },
                        "description": "Why it may lack spans."
                    },
                    "unreachable": {
                        "type": "array",
                        "items": {"type": "string"},
                        "description": "Members that did not answer."
                    },
                    "spans": {
                        "type": "array",
                        "items": {"$ref": "#/components/schemas/TraceSpan"},
                        "description": "Depth first, siblings by start."
                    },
                    "critical_path": {
                        "type": "array",
                        "items": {
                            "type": "object",
                            "required": ["span_id", "offset_us", "duration_us"],
                            "properties": {
                                "span_id": {"type": "string"},
                                "offset_us": {"type": "integer"},
                                "duration_us": {"type": "integer"}
                            }
                        },
                        "description": "Disjoint pieces in time order."
                    },
                    "operations": {
                        "type": "array",
                        "items": {
                            "type": "object",
                            "required": ["service", "name", "member", "count", "dropped_count", "duration_us", "critical_us"],
                            "properties": {
                                "service": {"type": "string"},
                                "name": {"type": "string"},
                                "member": {"type": ["string", "null"], "description": "The member that has all of the critical time, if one does."},
                                "count": {"type": "integer"},
                                "dropped_count": {"type": "integer"},
                                "duration_us": {"type": "integer"},
                                "critical_us": {"type": "integer"}
                            }
                        },
                        "description": "All spans, the dropped ones too, added up by name. The longest on the critical path comes first."
                    }
                }
            }
        ]
    }"##,
    &[TRACE_SPAN, TRACE_SUMMARY],
);

const TRACE_SPAN: Schema = Schema::named(
    "TraceSpan",
    r#"{
        "type": "object",
        "required": [
            "span_id",
            "parent_id",
            "depth",
            "service",
            "name",
            "member",
            "kind",
            "offset_us",
            "duration_us",
            "critical_us",
            "error",
            "attributes"
        ],
        "properties": {
            "span_id": {"type": "string"},
            "parent_id": {"type": ["string", "null"]},
            "depth": {"type": "integer"},
            "service": {"type": "string"},
            "name": {"type": "string"},
            "member": {"type": ["string", "null"], "description": "Null for an application's span."},
            "kind": {"enum": ["internal", "server", "client", "producer", "consumer"]},
            "offset_us": {"type": "integer", "description": "From the start of the trace."},
            "duration_us": {"type": "integer"},
            "critical_us": {"type": "integer", "description": "Its own time on the critical path."},
            "error": {"type": ["string", "null"]},
            "attributes": {"type": "object", "additionalProperties": {"type": "string"}},
            "events": {"type": "array", "items": {"type": "object", "required": ["name", "time_unix_us", "attributes"]}},
            "links": {"type": "array", "items": {"type": "object", "required": ["trace_id", "span_id", "attributes"]}},
            "resource": {
                "type": "array",
                "items": {"type": "array", "items": {"type": "string"}},
                "description": "Pairs of key and value, as in events and links. Of spans that were sent together, the longest has it."
            }
        }
    }"#,
    &[],
);
