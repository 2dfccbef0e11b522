//! Every route that a member lists, by every kind of caller, against the rules in `rights/routes.txt`.

use anyhow::{Context, bail, ensure};
use cluster::tools;
use regex::Regex;
use serde_json::Value;

use super::teams::{Teams, add_user, basic, call};

pub(super) fn run(Teams { cluster, root }: &Teams) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(tools::scripts_dir().join("rights/routes.txt"))?;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let rules: Vec<_> =
        lines.filter_map(|line| line.split_once(' ')).map(|(rule, request)| (rule, request.trim())).collect();
    let routes = list(&json(&call(cluster, &basic("root"), "GET /althing/v1/openapi.json")?.1))?;
    let (mut faults, parameter) = (Vec::new(), Regex::new(r"\{\w+\}")?);
    for route in &routes {
        let pattern = parameter.replace_all(route, "[^/ ?]+").replace("ANY ", r"\w+ ");
        let pattern = Regex::new(&format!("^{pattern}($|[ ?])"))?;
        if !rules.iter().any(|(_, request)| pattern.is_match(request)) {
            faults.push(format!("{route} has no rule in rights/routes.txt"));
        }
    }

    add_user(root, "former", "ann")?;
    let revoked = format!("Authorization: Bearer {}\r\n", root.run("token create former old")?);
    ensure!(call(cluster, &revoked, "GET /althing/v1/status")?.0 == 200);
    root.run("user delete former")?;
    let mut callers = vec![("nobody", String::new()), ("revoked", revoked)];
    callers.extend(["bob", "backup", "monitoring", "ann", "root"].map(|user| (user, basic(user))));
    let mut id = String::new();
    for (rule, request) in &rules {
        let request = request.replace("$ID", &id);
        for (caller, login) in &callers {
            let Some(expected) = expectation(rule, caller)? else { continue };
            let (status, response) = call(cluster, login, &request).with_context(|| request.clone())?;
            // A transaction reports a denial as its abort.
            let is_refused =
                matches!(status, 401 | 403) || (status == 409 && response.contains("permission denied"));
            let shows = response.contains(if *rule == "lists-id" { id.as_str() } else { "secret" });
            let holds = match expected {
                Expected::Refused => is_refused,
                Expected::Admitted => !is_refused,
                Expected::Done => status < 300,
                Expected::Shown => status == 200 && shows,
                Expected::Hidden => status < 500 && !is_refused && !shows,
                Expected::Unknown => is_refused || status == 404,
            };
            if !holds {
                faults.push(format!("{request} by {caller}: expected {expected:?}, got {response:.400}"));
            }
            let body = json(&response);
            id = body["ID"]
                .as_str()
                .or(body["id"].as_str())
                .filter(|_| *caller == "ann")
                .map_or(id, str::to_owned);
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    println!("rights: {} routes follow {} rules", routes.len(), rules.len());
    Ok(())
}

#[derive(Debug)]
enum Expected {
    Refused,
    Admitted,
    Done,
    Shown,
    Hidden,
    Unknown,
}

/// `None` if this caller does not send the request.
fn expectation(rule: &str, caller: &str) -> anyhow::Result<Option<Expected>> {
    Ok(Some(match (rule, caller) {
        ("elsewhere", _) | ("public", "revoked") => return Ok(None),
        ("public", _) => Expected::Admitted,
        (_, "nobody" | "revoked") => Expected::Refused,
        ("user", _) | ("root" | "backup" | "monitoring", "root") => Expected::Admitted,
        ("backup" | "monitoring", _) if rule == caller => Expected::Done,
        ("root" | "backup" | "monitoring", _) | ("owner" | "checked", "bob") => Expected::Refused,
        ("owner" | "private" | "setup", "ann") | ("teams", "ann" | "bob") => Expected::Done,
        ("checked" | "concealed", "ann") => Expected::Admitted,
        ("private" | "concealed", "bob") => Expected::Unknown,
        ("listing" | "lists-id", "ann") => Expected::Shown,
        ("listing" | "lists-id", "bob") => Expected::Hidden,
        ("owner" | "checked" | "teams", "backup") => Expected::Refused,
        ("owner" | "checked" | "teams" | "private" | "concealed" | "listing" | "lists-id" | "setup", _) => {
            return Ok(None);
        }
        _ => bail!("unknown rule {rule:?}"),
    }))
}

/// `METHOD PATH` of each route, but for those that only report a wrong path or method, and other spellings of a path.
fn list(document: &Value) -> anyhow::Result<Vec<String>> {
    let mut all: Vec<(&str, &str)> = Vec::new();
    for (path, operations) in document["paths"].as_object().context("no paths")? {
        all.extend(
            operations.as_object().into_iter().flatten().map(|(method, _)| (path.as_str(), method.as_str())),
        );
    }
    all.extend(
        document["x-other-routes"]
            .as_object()
            .context("no other routes")?
            .keys()
            .filter_map(|route| route.split_once(' ')),
    );
    let is_alias = |path: &str, method: &str| {
        let base = path.trim_end_matches('/');
        all.iter().any(|(other, _)| {
            (base != path && *other == base)
                || ((base != path || method == "any") && other.starts_with(&format!("{base}/{{")))
        })
    };
    let own = all.iter().filter(|(path, method)| *method != "fallback" && !is_alias(path, method));
    Ok(own.map(|(path, method)| format!("{} {path}", method.to_uppercase())).collect())
}

fn json(response: &str) -> Value {
    response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok()).unwrap_or_default()
}
