//! The OpenAPI operations of the gateway's API.

use std::borrow::Cow;

use gateway_routes::{FIELDS, FieldKind};
use schemars::{JsonSchema, SchemaGenerator, json_schema};
use serde_json::json;
use serving::routes::{Operation, Schema};

use crate::store::wire::{
    AcmeRequest, Claim, ClaimRequest, Feed, FeedRequest, FinishRequest, Quota, QuotaRequest,
};

const ROUTE: Schema = Schema::of::<RouteSpec>();

/// A route as users write it. Its schema comes from [`FIELDS`].
struct RouteSpec;

impl JsonSchema for RouteSpec {
    fn schema_name() -> Cow<'static, str> {
        "Route".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> schemars::Schema {
        let mut properties = json!({
            "name": {
                "type": "string",
                "pattern": "^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$",
                "description": "The route's name; optional where the URL has it",
            },
        });
        for field in FIELDS {
            let mut schema = match field.kind {
                FieldKind::Switch => json!({ "type": "boolean" }),
                FieldKind::Number => json!({ "type": "integer" }),
                FieldKind::Text(_) => json!({ "type": "string" }),
                FieldKind::List(_) | FieldKind::Lines(_) => {
                    json!({ "oneOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] })
                }
            };
            schema["description"] = field.help.into();
            if let Some(default) = field.default {
                schema["default"] = field.value(default);
            }
            properties[field.name] = schema;
        }
        let answers = ["service", "split", "redirect", "backends", "root", "alias", "rules"];
        json_schema!({
            "type": "object",
            "anyOf": answers.map(|field| json!({ "required": [field] })),
            "properties": properties,
            "additionalProperties": false,
        })
    }
}

pub(crate) fn list_routes() -> Operation {
    Operation::new("routes", "listRoutes", "List the routes that the caller may read").response(
        200,
        "The routes, by name.",
        Schema::literal(
            r##"{
                "type": "object",
                "required": ["revision", "routes"],
                "properties": {
                    "revision": {"type": "integer"},
                    "routes": {"type": "array", "items": {"$ref": "#/components/schemas/Route"}}
                }
            }"##,
            &[ROUTE],
        ),
    )
}

pub(crate) fn apply_routes() -> Operation {
    Operation::new("routes", "applyRoutes", "Create or replace up to 1,000 routes, all or none")
        .body(Schema::literal(
            r##"{
                "type": "object",
                "required": ["routes"],
                "properties": {
                    "routes": {"type": "array", "items": {"$ref": "#/components/schemas/Route"}},
                    "remove": {"type": "array", "items": {"type": "string"}, "description": "Routes to remove in the same step."}
                }
            }"##,
            &[ROUTE],
        ))
        .response(200, "What happened to each.", ROUTES_APPLIED)
}

pub(crate) fn get_route() -> Operation {
    Operation::new("routes", "getRoute", "Read a route").response(200, "The fields that were given.", ROUTE)
}

pub(crate) fn put_route() -> Operation {
    Operation::new("routes", "putRoute", "Create or replace a route").body(ROUTE).response(
        200,
        "What happened to it.",
        ROUTES_APPLIED,
    )
}

pub(crate) fn delete_route() -> Operation {
    Operation::new("routes", "deleteRoute", "Remove a route")
        .response(200, "The revision of the removal.", Schema::literal(r#"{"type": "object", "required": ["revision"], "properties": {"revision": {"type": "integer"}}}"#, &[]))
}

/// The operation of a member's readiness route.
pub fn gateway_ready() -> Operation {
    Operation::new(
        "gateway",
        "gatewayReady",
        "Whether this member's gateway serves; only with --listen gateway",
    )
    .status(200, "It serves.")
    .status(503, "It has no routes loaded yet, or is draining.")
}

pub(crate) fn gateway_feed() -> Operation {
    Operation::new(
        "gateway",
        "gatewayFeed",
        "For stand-alone gateways: wait up to 5 s for changes of routes and instances",
    )
    .body(Schema::of::<FeedRequest>())
    .response(
        200,
        "The changed rows, or with reset all rows. A deleted row's value is null.",
        Schema::of::<Feed>(),
    )
}

pub(crate) fn gateway_claim() -> Operation {
    Operation::new("gateway", "gatewayClaim", "For stand-alone gateways: claim an idempotency key")
        .body(Schema::of::<ClaimRequest>())
        .response(200, "The key's state.", Schema::of::<Claim>())
}

pub(crate) fn gateway_finish() -> Operation {
    Operation::new(
        "gateway",
        "gatewayFinish",
        "For stand-alone gateways: store a claimed key's response, or without one free the key",
    )
    .body(Schema::of::<FinishRequest>())
    .response(200, "Done.", Schema::of::<()>())
}

pub(crate) fn gateway_quota() -> Operation {
    Operation::new(
        "gateway",
        "gatewayQuota",
        "For stand-alone gateways: take a batch of a cluster-wide rate limit",
    )
    .body(Schema::of::<QuotaRequest>())
    .response(200, "How many requests are granted, or else how long to wait.", Schema::of::<Quota>())
}

pub(crate) fn gateway_acme() -> Operation {
    Operation::new(
        "gateway",
        "gatewayAcme",
        "For stand-alone gateways: replace an ACME account or certificate",
    )
    .body(Schema::of::<AcmeRequest>())
    .response(200, "Whether the row now has the new value.", Schema::of::<bool>())
}

pub(crate) fn gateway_spans() -> Operation {
    Operation::new("gateway", "gatewaySpans", "Hand over the traces and operations of a stand-alone gateway")
        .body(Schema::literal(
            r#"{
                "type": "object",
                "required": ["gateway", "traces", "records", "operations"],
                "properties": {
                    "gateway": {"type": "string"},
                    "traces": {"type": "array", "items": {"type": "object"}},
                    "records": {"type": "string", "description": "Recent requests as fixed records, in Base64."},
                    "operations": {"type": "array", "items": {"type": "object"}}
                }
            }"#,
            &[],
        ))
        .response(200, "The member has taken them.", Schema::literal(r#"{"type": "object"}"#, &[]))
}

const ROUTES_APPLIED: Schema = Schema::named(
    "RoutesApplied",
    r#"{
        "type": "object",
        "required": ["revision", "routes"],
        "properties": {
            "revision": {"type": "integer"},
            "routes": {
                "type": "array",
                "items": {
                    "type": "object",
                    "required": ["name", "result"],
                    "properties": {"name": {"type": "string"}, "result": {"enum": ["created", "replaced", "unchanged", "removed"]}}
                }
            }
        }
    }"#,
    &[],
);
