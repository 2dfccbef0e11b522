//! An assessment as text and as JSON.

use migrate::RedisPlan;
use report::{escape, output};
use serde_json::{Value, json};

use crate::assessment::{Assessment, Finding, Verdict};
use crate::sizing::Needs;

pub(crate) fn json(assessment: &Assessment) -> Value {
    let errors =
        assessment.errors.iter().map(|error| json!({ "message": error.what(), "help": error.advice() }));
    json!({
        "verdict": assessment.verdict(),
        "system": assessment.system,
        "version": assessment.version,
        "address": assessment.address,
        "errors": errors.collect::<Value>(),
        "blockers": assessment.blockers,
        "warnings": assessment.warnings,
        "not_seen": assessment.unseen,
        "needs": assessment.needs,
        "plan": assessment.plan,
        "member_flags": assessment.member_flags,
        "commands": assessment.commands,
    })
}

pub(crate) fn text(assessment: &Assessment) -> String {
    let lines = |findings: &[Finding]| findings.iter().map(Finding::to_string).collect();
    let flags = Some(assessment.member_flags.join(" ")).filter(|flags| !flags.is_empty());
    let mut text = escape::controls(verdict(assessment));
    text += &section("Errors", assessment.errors.iter().map(ToString::to_string).collect());
    text += &section("Blockers", lines(&assessment.blockers));
    text += &section("Warnings", lines(&assessment.warnings));
    text += &section("Not seen", assessment.unseen.clone());
    text += &section("Needs", assessment.needs.iter().flat_map(needs).collect());
    text += &section("Plan", assessment.plan.iter().flat_map(RedisPlan::lines).collect());
    text += &section("Flags of the members", Vec::from_iter(flags));
    text + &section("Commands", assessment.commands.clone())
}

/// Nothing, if there are no lines.
pub(crate) fn section(heading: &str, lines: Vec<String>) -> String {
    if lines.is_empty() {
        return String::new();
    }
    let lines: String = lines.iter().map(|line| format!("\n  {}", escape::controls(line))).collect();
    format!("\n\n{heading}{lines}")
}

/// Such as "1 key" and "2 keys".
pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn verdict(assessment: &Assessment) -> String {
    let Assessment { system, address, blockers, warnings, .. } = assessment;
    let version = assessment.version.as_ref().map(|version| format!(" {version}")).unwrap_or_default();
    let source = format!("{system}{version} at {address}");
    match (assessment.verdict(), warnings.len() as u64) {
        (Verdict::Ready, 0) => format!("ready: no blocker was seen in {source}"),
        (Verdict::Ready, count) => {
            format!("ready: no blocker was seen in {source}, but read {}", counted(count, "warning"))
        }
        (Verdict::Blocked, _) => {
            format!("blocked: {source} has {}", counted(blockers.len() as u64, "blocker"))
        }
        (Verdict::Failed, _) => format!("failed: {source} could not be assessed"),
    }
}

fn needs(needs: &Needs) -> [String; 4] {
    let size = output::size;
    [
        format!(
            "data     {}, {} as the quota counts",
            counted(needs.items, needs.noun),
            size(needs.data_bytes)
        ),
        format!("memory   about {} for one copy, with its log and caches", size(needs.memory_bytes)),
        format!("shards   {}", needs.shards),
        format!(
            "members  {}, each with at least {} of memory and {} of disk",
            needs.members,
            size(needs.member_memory_bytes),
            size(needs.member_disk_bytes)
        ),
    ]
}
