//! `alerts.md`, an index of the alerts, from Prometheus' rule file.

use serde_json::Value;

use super::{Page, anchored, prose, table};

const RULES: &str = include_str!("../../../../../../ops/prometheus/alerts.yaml");

#[test]
fn the_page_is_current() {
    let file: Value = serde_saphyr::from_str(RULES).unwrap();
    let text = |value: &Value| value.as_str().unwrap().trim().to_owned();
    let mut blocks = Vec::new();
    for group in file["groups"].as_array().unwrap() {
        let rows = group["rules"].as_array().unwrap().iter().map(|rule| {
            let name = text(&rule["alert"]);
            let delay = rule["for"].as_str().map(|delay| format!(", {delay}")).unwrap_or_default();
            [
                anchored(&name, &name),
                text(&rule["labels"]["severity"]) + &delay,
                prose(with_placeholders(&text(&rule["annotations"]["summary"]))),
            ]
        });
        blocks.extend([
            format!("## {}", text(&group["name"])),
            table(["alert", "severity, delay", "summary"], rows),
        ]);
    }
    Page::read("alerts.md").check_or_update(&blocks);
}

/// Turns `{{ $labels.job }}` into `JOB`, and `{{ $value }}` into `VALUE`.
fn with_placeholders(template: &str) -> String {
    let placeholder = |variable: &str| variable.rsplit(['$', '.']).next().unwrap().to_uppercase();
    let mut dot = "";
    let mut parts = template.split("{{");
    let mut text = parts.next().unwrap().to_owned();
    for (action, rest) in parts.map(|part| part.split_once("}}").unwrap()) {
        match action.split_whitespace().collect::<Vec<_>>()[..] {
            ["with", variable] => dot = variable,
            ["end"] | [] => {}
            ["."] => text += &placeholder(dot),
            [variable, ..] => text += &placeholder(variable),
        }
        text += rest;
    }
    text
}
