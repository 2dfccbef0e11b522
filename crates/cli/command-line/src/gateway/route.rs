//! `althing route`: adds, lists, shows and removes the gateway's routes.

use std::path::Path;

use gateway_proxy::ROUTES_PATH;
use gateway_proxy::route::{FIELDS, Route, Spec};
use http::Method;
use serde_json::{Value, json};

use super::route_args::RouteCommand;
use super::{route_file, route_import, route_prune};
use crate::failure::{Failure, Outcome};
use crate::output;
use crate::table::Table;
use client::Client;

/// The fields that have a column in the list.
const COLUMNS: [&str; 5] = ["name", "host", "path", "service", "policy"];

/// Runs one command.
///
/// # Errors
/// A route is invalid or does not exist, or no member answers.
pub async fn run(client: &Client, command: &RouteCommand) -> Outcome {
    match command {
        RouteCommand::Add { name, fields } => {
            let mut spec = fields.0.clone();
            spec.insert("name".to_owned(), name.as_str().into());
            Route::parse(&spec).map_err(|error| Failure::new(format_args!("route {name:?}: {error}")))?;
            print_applied(client, &apply(client, &[spec], &[]).await?)
        }
        RouteCommand::Apply { file, prune } => apply_file(client, file, *prune).await,
        RouteCommand::Import(args) => route_import::run(args, client.json),
        RouteCommand::List => list(client).await,
        RouteCommand::Show { name } => show(client, name).await,
        RouteCommand::Remove { name } => {
            let answer: Value = client.api_send(Method::DELETE, &path(name)?, &json!({})).await?;
            if client.json {
                output::json(&answer)
            } else {
                output::line(format_args!("route {name} removed"))
            }
        }
    }
}

async fn apply_file(client: &Client, file: &Path, prune: bool) -> Outcome {
    let routes = route_file::read(file)?;
    let has_imports = route_prune::has_imports(&routes);
    if prune && !has_imports {
        let what =
            format!("{} has no imported route, so --prune cannot tell which are stale", file.display());
        return Err(Failure::new(what)
            .next("apply what `althing route import` prints, or use `althing route remove`"));
    }
    if !has_imports {
        return print_applied(client, &apply(client, &routes, &[]).await?);
    }
    let stored: Value = client.api_get(ROUTES_PATH).await?;
    let stored: Vec<&Spec> =
        stored["routes"].as_array().into_iter().flatten().filter_map(Value::as_object).collect();
    let stale = if prune { route_prune::stale_routes } else { route_prune::renamed_routes };
    print_applied(client, &apply(client, &routes, &stale(&routes, &stored)).await?)
}

async fn apply(client: &Client, routes: &[Spec], remove: &[String]) -> Result<Value, Failure> {
    Ok(client.api_send(Method::POST, ROUTES_PATH, &json!({ "routes": routes, "remove": remove })).await?)
}

fn print_applied(client: &Client, answer: &Value) -> Outcome {
    if client.json {
        return output::json(answer);
    }
    let applied = answer["routes"].as_array().into_iter().flatten();
    let lines: Vec<String> =
        applied.map(|it| format!("route {} {}", text(&it["name"]), text(&it["result"]))).collect();
    output::line(if lines.is_empty() { "no routes to apply".to_owned() } else { lines.join("\n") })
}

async fn list(client: &Client) -> Outcome {
    let answer: Value = client.api_get(ROUTES_PATH).await?;
    if client.json {
        return output::json(&answer);
    }
    let routes: Vec<&Spec> =
        answer["routes"].as_array().into_iter().flatten().filter_map(Value::as_object).collect();
    if routes.is_empty() {
        return output::line("no routes; add one with `althing route add web --host web.test --service web`");
    }
    let mut table = Table::new(&[&COLUMNS[..], &["other settings"]].concat());
    for spec in routes {
        let others = spec.iter().filter(|(name, _)| !COLUMNS.contains(&name.as_str()));
        let others: Vec<String> = others.map(|(name, value)| format!("{name}={}", text(value))).collect();
        table.add_row(COLUMNS.iter().map(|column| cell(spec, column)).chain([others.join(" ")]));
    }
    output::line(table)
}

async fn show(client: &Client, name: &str) -> Outcome {
    let spec: Spec = client.api_get(&path(name)?).await?;
    if client.json {
        return output::json(&spec.into());
    }
    output::line(yaml_lines(&spec).join("\n"))
}

/// YAML whose values are JSON, which needs no further quoting.
pub(super) fn yaml_lines(spec: &Spec) -> Vec<String> {
    let names = std::iter::once("name").chain(FIELDS.iter().map(|field| field.name));
    names.filter_map(|name| Some(format!("{name}: {}", spec.get(name)?))).collect()
}

fn cell(spec: &Spec, column: &str) -> String {
    let is_tcp = spec.get("protocol").is_some_and(|protocol| protocol == "tcp");
    let default = FIELDS.iter().find(|field| field.name == column).and_then(|field| field.default);
    match spec.get(column).filter(|value| !value.is_null()) {
        Some(value) => text(value),
        None if is_tcp && column != "policy" => "-".to_owned(),
        None if column == "policy" && spec.get("defaults").is_some_and(|name| name == "nginx") => {
            "weighted".to_owned()
        }
        None => default.unwrap_or_default().to_owned(),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// A valid name needs no escaping.
fn path(name: &str) -> Result<String, Failure> {
    let name = gateway_proxy::route::check_name(name)
        .map_err(|why| Failure::new(format_args!("invalid route name: {why}")))?;
    Ok(format!("{ROUTES_PATH}/{name}"))
}
