//! Whether `althing doctor` and `althing members can-stop` tell the truth.

use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use serde_json::Value;

use crate::Machines;

/// Findings about the machine of the run and its speed, which no fault explains.
const ABOUT_THE_MACHINE: [&str; 5] = ["disk", "space", "files", "network", "clock source"];

/// The crashes that a run has caused are rightly reported for ten minutes. They are no present fault.
const ABOUT_THE_PAST: &str = "starts";

const PAUSE: Duration = Duration::from_millis(500);

/// Parts of the findings that doctor rightly still reports after the damaged files of the member `name` have been repaired.
pub fn repaired_damage(name: &str) -> [String; 3] {
    [
        format!("the log of {name} had"),
        format!("the state of {name} had"),
        format!("{name} has found damaged"),
    ]
}

/// After a recovery, doctor must soon find nothing, except for findings that contain one of `explained`.
pub fn finds_at_most(machines: &impl Machines, explained: &[String]) -> anyhow::Result<()> {
    let is_explained = |finding: &String| explained.iter().any(|part| finding.contains(part));
    until(machines, "doctor reports faults in a healthy cluster", |wrong| wrong.iter().all(is_explained))
}

/// While `victim` is out, doctor must name it, and a member that the quorum then needs must not be allowed to stop.
pub fn finds_outage(machines: &impl Machines, victim: usize) -> anyhow::Result<()> {
    let (name, count) = (machines.cluster().name(victim), machines.cluster().initial_count());
    let earlier = repaired_damage(name);
    until(machines, &format!("doctor does not name {name}"), |wrong| {
        wrong.iter().any(|it| it.contains(name) && !earlier.iter().any(|part| it.contains(part)))
    })?;
    if count - 2 > count / 2 {
        return Ok(());
    }
    let other = machines.cluster().name((victim + 1) % count);
    eventually(|| {
        let answer = machines.admin().output(&format!("members can-stop {other}"))?;
        ensure!(answer.contains("cannot stop"), "while {name} is out, can-stop says {answer:?}");
        Ok(())
    })
}

fn until(machines: &impl Machines, failure: &str, is_true: impl Fn(&[String]) -> bool) -> anyhow::Result<()> {
    eventually(|| {
        let wrong = wrong_in(&machines.admin().output("doctor --json")?)?;
        if !is_true(&wrong) {
            std::thread::sleep(PAUSE);
            anyhow::bail!("{failure}: {wrong:?}");
        }
        Ok(())
    })
}

fn wrong_in(output: &str) -> anyhow::Result<Vec<String>> {
    let findings = output.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    ensure!(!findings.is_empty(), "doctor prints nothing");
    let is_ignored =
        |about: &Value| about == ABOUT_THE_PAST || ABOUT_THE_MACHINE.iter().any(|it| about == it);
    let counts = |it: &&Value| it["verdict"] == "wrong" && !is_ignored(&it["about"]);
    Ok(findings.iter().filter(counts).filter_map(|it| it["finding"].as_str()).map(str::to_owned).collect())
}
