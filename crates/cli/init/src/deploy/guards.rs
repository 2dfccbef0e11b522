//! The reasons to refuse a deployment before any machine is changed.

use std::collections::BTreeMap;

use report::failure::Failure;
use report::output;

use super::cluster::Cluster;
use super::plan::{DATA_KEY, Plan};
use super::source::Source;
use super::trust::{self, CLIENT_CA, CLIENT_CERTIFICATE, PEER_CA, PEER_CERTIFICATE};
use crate::authority::Purpose;
use crate::bundle::Bundle;

const GOSSIP_KEY: &str = "althing/gossip.key";
const ROOT_HASH: &str = "althing/root.hash";

/// Refuses to destroy what may be the only copy of a key. `--force` does not override this.
pub fn keep_unknown_keys(plans: &[Plan]) -> Result<(), Failure> {
    let losing = plans.iter().filter(|plan| plan.drops_data_key() && plan.is_foreign(DATA_KEY));
    refuse(
        losing
            .map(|plan| {
                format!("{} has another key in /etc/{DATA_KEY}, which data or backups may need", plan.name)
            })
            .collect(),
        "deploy from the newest copy of this directory; or add that key to data.key, and run `althing init`",
    )
}

/// The guards that `--force` overrides. If the deployment `is_gradual`, the members must also accept each other after each machine.
pub fn check(
    source: &Source,
    plans: &[Plan],
    cluster: &dyn Cluster,
    is_gradual: bool,
) -> Result<(), Failure> {
    refuse(
        plans.iter().flat_map(|plan| foreign(plan, &plan.changed())).collect(),
        "deploy from the newest copy of this directory, or make the same change here and run `althing init`; --force overwrites it",
    )?;
    let losing = plans.iter().filter(|plan| plan.drops_data_key());
    refuse(
        losing.map(|plan| format!("{} would lose a key of /etc/{DATA_KEY}", plan.name)).collect(),
        "if no data or backup needs that key any more, add --force",
    )?;
    refuse(invalid_certificates(source, plans), "check this machine's clock, and run `althing init`")?;
    let others = read_others(source, plans);
    refuse(
        others.iter().flat_map(|plan| foreign(plan, &[CLIENT_CA, PEER_CA, DATA_KEY, GOSSIP_KEY])).collect(),
        "the cluster has other CAs or keys now: deploy from the newest copy of this directory",
    )?;
    refuse(
        broken_trust(plans, &others, is_gradual),
        "deploy all members in one command, without --restart; to lock a member out on purpose, add --force",
    )?;
    refuse(
        plans
            .iter()
            .filter(|plan| locks_out_clients(plan))
            .map(|plan| {
                format!(
                    "{} would show clients a certificate from a CA that was not deployed first",
                    plan.name
                )
            })
            .collect(),
        "give ca.pem to every client, and then deploy all members with --force",
    )?;
    check_password(source, plans, cluster)
}

fn refuse(reasons: Vec<String>, advice: &str) -> Result<(), Failure> {
    if reasons.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format_args!("nothing was installed:\n  {}", reasons.join("\n  "))).next(advice))
}

fn foreign(plan: &Plan, paths: &[&str]) -> Vec<String> {
    let paths = paths.iter().filter(|path| plan.is_foreign(path));
    paths
        .map(|path| {
            format!("/etc/{path} on {} has a change that was not made from this directory", plan.name)
        })
        .collect()
}

fn invalid_certificates(source: &Source, plans: &[Plan]) -> Vec<String> {
    let mut reasons = Vec::new();
    for plan in plans {
        for (purpose, path) in [(Purpose::Clients, CLIENT_CERTIFICATE), (Purpose::Peers, PEER_CERTIFICATE)] {
            if plan.changes(path)
                && let Err(failure) = source.verify(&plan.name, purpose)
            {
                reasons.push(format!("{}/{path}: {}", plan.name, failure.what()));
            }
        }
    }
    reasons
}

/// Reads the members that are not deployed, if trust changes. A new machine alone cannot show that this directory is outdated.
fn read_others(source: &Source, plans: &[Plan]) -> Vec<Plan> {
    let mut others = Vec::new();
    if !plans.iter().any(|plan| trust::differs(&plan.installed, &plan.wanted)) {
        return others;
    }
    for member in source.roster.members().iter().filter(|it| plans.iter().all(|plan| plan.name != it.name)) {
        match source.plan(member) {
            Ok(plan) => others.push(plan),
            Err(failure) => {
                output::warning(format_args!("the CAs were not compared with {}", failure.what()))
            }
        }
    }
    others
}

/// The refusals between members that the deployment would begin.
fn broken_trust(plans: &[Plan], others: &[Plan], is_gradual: bool) -> Vec<String> {
    let mut files: BTreeMap<&str, &Bundle> =
        plans.iter().chain(others).map(|plan| (plan.name.as_str(), &plan.installed)).collect();
    let existing = refusals(&files);
    let mut begun = Vec::new();
    for plan in plans {
        files.insert(&plan.name, &plan.wanted);
        begun = refusals(&files);
        begun.retain(|refusal| !existing.contains(refusal));
        if is_gradual && !begun.is_empty() {
            break;
        }
    }
    begun
}

fn refusals(files: &BTreeMap<&str, &Bundle>) -> Vec<String> {
    let mut refusals = Vec::new();
    for (verifier, own) in files {
        for (holder, theirs) in files.iter().filter(|(holder, _)| *holder != verifier) {
            let why = trust::refusal(own, theirs);
            refusals
                .extend(why.map(|why| format!("{verifier} would refuse the certificate of {holder}: {why}")));
        }
    }
    refusals
}

/// The installed `ca.pem` stands for what the clients have been given.
fn locks_out_clients(plan: &Plan) -> bool {
    let is_trusted = |files: &Bundle| {
        trust::is_issued_by(&files.text(CLIENT_CERTIFICATE), &plan.installed.text(CLIENT_CA))
    };
    is_trusted(&plan.installed) && !is_trusted(&plan.wanted)
}

/// Members read the hash only at a cluster's first start, so a new one must follow the password and cannot change it.
fn check_password(source: &Source, plans: &[Plan], cluster: &dyn Cluster) -> Result<(), Failure> {
    let login = source.login(source.roster.members())?;
    let has_new_hash = plans.iter().any(|plan| !plan.is_new_machine() && plan.changes(ROOT_HASH));
    if !has_new_hash || login.root_password.is_none() {
        return Ok(());
    }
    match cluster.accepts_password(&login) {
        Ok(true) => Ok(()),
        Ok(false) => refuse(
            vec![
                "the cluster refuses the password in root.password, and a deployment cannot change it"
                    .to_owned(),
            ],
            "log in with the old password, and run `althing user passwd root < root.password`",
        ),
        Err(failure) => {
            output::warning(format_args!("root.password was not checked: {}", failure.what()));
            Ok(())
        }
    }
}
