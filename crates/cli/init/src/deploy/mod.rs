//! `althing deploy`: installs the members' files on their machines.
//!
//! ```text
//!   read every machine ─▶ show the plans ─▶ guards ─▶ check on every machine ─▶ for each: [can-stop] install [restart]
//! ```
//!
//! Invariants:
//! - `ReadFirst`: a file is replaced only while it is the version that the plan has read.
//! - `OwnChangesOnly`: without `--force`, that version has come from this directory.
//! - `CheckedEverywhere`: no machine gets new files before all have checked theirs.
//! - `Repeatable`: a version is recorded before it is installed, so an interrupted run can be repeated.

mod cluster;
mod guards;
mod machine;
mod plan;
mod source;
mod ssh;
mod trust;

use std::path::Path;
use std::time::Duration;

use report::escape::controls;
use report::failure::{Failure, Outcome};
use report::output;

use crate::bundle::Versions;
use crate::roster::Member;
pub use cluster::{Cluster, Login};
use plan::Plan;
use source::Source;

/// The smallest cluster that keeps its quorum without one member.
const ROLLING_MEMBERS_MIN: usize = 3;

/// What to deploy, and how.
pub struct Options<'a> {
    /// The directory of `althing init`.
    pub dir: &'a Path,
    /// The members' names, in order; empty: all.
    pub members: &'a [String],
    /// Whether to stop after the plans and the guards.
    pub is_dry_run: bool,
    /// Whether to skip the guards.
    pub is_forced: bool,
    /// If the members are to restart: how long each step of a restart may take.
    pub restart: Option<Duration>,
}

/// Prints the differences, and installs the files.
///
/// # Errors
/// A machine cannot be reached, a guard or a machine refuses the files, or a member cannot restart.
pub fn run(options: &Options<'_>, cluster: &dyn Cluster) -> Outcome {
    let source = Source::open(options.dir)?;
    if options.restart.is_some() && source.roster.members().len() < ROLLING_MEMBERS_MIN {
        return Err(Failure::new("a cluster of fewer than three members cannot serve while one restarts")
            .next("deploy without --restart, and then run `ssh NAME systemctl restart althing`"));
    }
    let members = chosen(&source, options.members)?;
    let plans = members.into_iter().map(|member| source.plan(member)).collect::<Result<Vec<_>, _>>()?;
    for file in source.unapplied_edits(&plans)? {
        output::warning(format_args!(
            "the members' files do not match {file}: run `althing init` to apply it"
        ));
    }
    show(&plans, options.is_dry_run)?;
    guards::keep_unknown_keys(&plans)?;
    if !options.is_forced {
        guards::check(&source, &plans, cluster, options.restart.is_some())?;
    }
    if options.is_dry_run {
        return Ok(());
    }
    plans.iter().try_for_each(|plan| source.machine(&plan.name).check(plan))?;
    for (index, plan) in plans.iter().enumerate() {
        apply(&source, plan, cluster, options.restart).inspect_err(|_| {
            plans[index + 1..]
                .iter()
                .for_each(|left| output::warning(format_args!("{} was not deployed", left.name)));
        })?;
    }
    Ok(())
}

fn chosen<'a>(source: &'a Source, names: &[String]) -> Result<Vec<&'a Member>, Failure> {
    let mut members = Vec::new();
    for name in names {
        // A shell completes a member's name as that of its directory.
        let member = source.member(name.trim_end_matches('/'))?;
        if !members.contains(&member) {
            members.push(member);
        }
    }
    Ok(if names.is_empty() { source.roster.members().iter().collect() } else { members })
}

/// On a new machine everything differs, so only a dry run lists that.
fn show(plans: &[Plan], is_dry_run: bool) -> Result<(), Failure> {
    for plan in plans.iter().filter(|plan| is_dry_run || !plan.is_new_machine()) {
        let lines = plan.differences();
        if is_dry_run && lines.is_empty() {
            output::line(format_args!("{}: unchanged", plan.name))?;
        }
        for line in lines {
            output::line(controls(line))?;
        }
    }
    Ok(())
}

fn apply(
    source: &Source,
    plan: &Plan,
    cluster: &dyn Cluster,
    restart: Option<Duration>,
) -> Result<(), Failure> {
    let etc = source.top.below(&plan.name);
    plan.versions.write(&etc)?;
    match restart {
        None => install(source, plan)?,
        Some(_) if source.machine(&plan.name).is_stopped()? => {
            install(source, plan)?;
            output::line(format_args!("{}: not restarted, because it is not running", plan.name))?;
        }
        Some(wait) => install_and_restart(source, plan, cluster, wait)?,
    }
    Versions::of(&plan.wanted).write(&etc)
}

fn install(source: &Source, plan: &Plan) -> Result<(), Failure> {
    source.machine(&plan.name).install(plan)?.iter().for_each(output::warning);
    output::line(format_args!("{}: the configuration is valid", plan.name)).map(drop)
}

fn install_and_restart(
    source: &Source,
    plan: &Plan,
    cluster: &dyn Cluster,
    wait: Duration,
) -> Result<(), Failure> {
    let name = &plan.name;
    let all = source.login(source.roster.members())?;
    let own = source.login(std::slice::from_ref(source.member(name)?))?;
    // `can-stop` refuses a member whose files are broken, and only the new files can mend them. If the member cannot be asked, the usual
    // order holds, which changes nothing before `can-stop` has agreed.
    if !plan.changed().is_empty() && matches!(cluster.has_restart_obstacle(&own), Ok(true)) {
        install(source, plan)?;
        cluster.await_can_stop(&all, name, wait)?;
    } else {
        cluster.await_can_stop(&all, name, wait)?;
        install(source, plan)?;
    }
    let Err(failure) = source.machine(name).restart(wait).and_then(|()| cluster.await_serving(&own, wait))
    else {
        return output::line(format_args!("{name}: restarted")).map(drop);
    };
    if let Some(reverting) = plan.reverting_configuration() {
        match source.machine(name).install(&reverting).and_then(|_| source.machine(name).restart(wait)) {
            Ok(()) => output::warning(format_args!("{name} runs with its earlier /etc/althing.yaml again")),
            Err(failure) => output::warning(format_args!("cannot go back on {}", failure.what())),
        }
    }
    Err(failure.next(format_args!("ssh {name} journalctl -u althing")))
}
