//! Assembles the OpenAPI document from the routes' operations and the schemas that schemars derives.

use std::sync::Arc;

use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use serde_json::{Value, json};
use types::ColdSort;

use super::access::Access;
use super::operation::{JSON, Operation, Parameter, SCHEMAS_PATH, Schema};
use super::pattern::parameter_name;
use super::route::{Methods, Route, handler};
use super::simplify::simplify;
use super::table::RouteTable;
use crate::http::json;

/// Where a member serves its OpenAPI document.
pub const OPENAPI_PATH: &str = "/althing/v1/openapi.json";

const INTRODUCTION: &str = "The JSON API on the client port. With authentication on, every request needs a token, a password or a \
    client certificate. Status 503 means that the request may be sent to another member; 504, that its outcome is unknown.";

/// A route without its handler.
struct Described {
    method: String,
    path: String,
    access: Access,
    operation: Option<Operation>,
}

impl<C: Send + 'static> RouteTable<C> {
    /// The OpenAPI document of the routes. Those without a schema are only listed, with their access rules, in `x-other-routes`.
    pub fn openapi(&self) -> Value {
        document(&self.routes().map(describe).collect::<Vec<_>>())
    }
}

/// Adds the route that serves the OpenAPI document of `routes`.
pub fn with_openapi<C: 'static>(mut routes: Vec<Route<C>>) -> Vec<Route<C>> {
    let operation = Operation::new("member", "getOpenApi", "This document").response(
        200,
        "The routes of this member.",
        Schema::literal(r#"{"type": "object"}"#, &[]),
    );
    let mut described: Vec<_> = routes.iter().map(describe).collect();
    let (method, path, access) = ("get".to_owned(), OPENAPI_PATH.to_owned(), Access::User);
    described.push(Described { method, path, access, operation: Some(operation.clone()) });
    let serve =
        |described: Arc<Vec<Described>>, _, _| std::future::ready(Ok(json::ok(&document(&described))));
    routes.push(Route::get(OPENAPI_PATH, access, Some(operation), handler(&Arc::new(described), serve)));
    routes
}

fn describe<C>(route: &Route<C>) -> Described {
    let (method, operation) = match &route.method {
        Methods::One(method) => (method.as_str().to_ascii_lowercase(), route.schema.clone()),
        Methods::Any => ("any".to_owned(), None),
        Methods::Fallback => ("fallback".to_owned(), None),
    };
    Described { method, path: route.path.replace("{*", "{"), access: route.access, operation }
}

fn document(routes: &[Described]) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|it| it.definitions_path = SCHEMAS_PATH.into());
    let mut generator = settings.with_transform(RecursiveTransform(simplify)).into_generator();
    let (mut paths, mut others) = (json!({}), json!({}));
    let mut routes: Vec<_> = routes.iter().collect();
    // schemars numbers types of the same name in the order in which it meets them.
    routes.cold_sort_by_key(|route| (&route.path, &route.method));
    for route in routes {
        match &route.operation {
            Some(described) => {
                paths[&route.path][&route.method] = operation(route, described, &mut generator)
            }
            None => others[format!("{} {}", route.path, route.method)] = access_text(route.access).into(),
        }
    }
    let error = Schema::ERROR.generate(&mut generator);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": { "title": "Althing", "version": "1", "description": INTRODUCTION },
        "servers": [{ "url": "http://127.0.0.1:2379" }],
        "security": [{}, { "token": [] }, { "password": [] }],
        "paths": paths,
        "x-other-routes": others,
        "components": {
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer" },
                "password": { "type": "http", "scheme": "basic" },
            },
            "responses": {
                "Error": { "description": "A refusal or a failure.", "content": { JSON: { "schema": error } } },
            },
            "schemas": generator.take_definitions(true),
        },
    });
    document.sort_all_objects();
    document
}

fn operation(route: &Described, operation: &Operation, generator: &mut SchemaGenerator) -> Value {
    let Described { path, access, .. } = route;
    let mut value = json!({
        "tags": [operation.tag],
        "operationId": operation.id,
        "summary": operation.summary,
        "x-access": access_text(*access),
        "responses": { "default": { "$ref": "#/components/responses/Error" } },
    });
    set_description(&mut value, operation.description);
    if *access == Access::Public {
        value["security"] = json!([{}]);
    }
    let is_described =
        |name: &&str| operation.parameters.iter().any(|it| it.place == "path" && it.name == *name);
    let implied = path.split('/').filter_map(parameter_name).filter(|name| !is_described(name));
    let mut parameters: Vec<_> = implied
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string" } }))
        .collect();
    parameters.extend(operation.parameters.iter().map(|it| parameter(it, generator)));
    if !parameters.is_empty() {
        value["parameters"] = parameters.into();
    }
    for (media_type, schema) in &operation.bodies {
        value["requestBody"]["required"] = (!operation.is_body_optional).into();
        value["requestBody"]["content"][media_type]["schema"] = schema.generate(generator);
    }
    for reply in &operation.responses {
        let response = &mut value["responses"][reply.status.to_string()];
        response["description"] = reply.description.into();
        if let Some((media_type, schema)) = reply.content {
            // Generators have no type for a body that is always `null`.
            let schema = Some(schema.generate(generator)).filter(|schema| schema["type"] != "null");
            response["content"][media_type]["schema"] = schema.unwrap_or_else(|| json!({}));
        }
    }
    value
}

fn parameter(parameter: &Parameter, generator: &mut SchemaGenerator) -> Value {
    let Parameter { place, name, is_required, schema, description } = parameter;
    let mut value = json!({ "name": name, "in": place, "schema": schema.generate(generator) });
    if *is_required {
        value["required"] = true.into();
    }
    set_description(&mut value, description);
    value
}

fn set_description(value: &mut Value, description: &str) {
    if !description.is_empty() {
        value["description"] = description.into();
    }
}

fn access_text(access: Access) -> String {
    match access {
        Access::Public | Access::Optional => "public".to_owned(),
        Access::User | Access::LocalUser => "user".to_owned(),
        Access::UserOrAnonymous(scope) => format!("user, or read {scope}"),
        Access::Role(role) => format!("role {role}"),
        Access::Read(scope) => format!("read {scope}"),
        Access::Write(scope) => format!("write {scope}"),
        Access::Root | Access::LocalRoot => "root".to_owned(),
    }
}
