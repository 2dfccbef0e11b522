//! `althing repair-quorum`: the survivors of a lost quorum go on without the others, because a person says so.
//!
//! Each group goes on from the one survivor with its newest log. The other survivors set their replicas of it aside, and copy that one.

mod survivors;

use std::fs::File;
use std::path::{Path, PathBuf};

use encryption::Keyring;
use keyspaces::fork::{self, Fork, ForkCause};
use keyspaces::{Catalog, EtcdModel, Feature, GroupId, Keyspace, Replica, SYSTEM, StoredGroup, Survivor};
use node::{OfflineMember, Standing, Survey};
use report::failure::{Failure, Outcome};
use report::output;
use report::table::Table;
use types::{NodeId, Wire};

use self::survivors::{Summary, Survivors};

/// What to repair, and how far to go.
pub struct Options<'a> {
    /// The data directory of a stopped member.
    pub data_dir: &'a Path,
    /// The keys that decrypt it.
    pub keys: Option<Keyring>,
    /// The flag that named the keys, behind a space, for the command that is suggested.
    pub key_flag: String,
    /// Only write this member's summary to this file.
    pub save_summary: Option<&'a Path>,
    /// The summaries of all survivors. Empty if this member goes on alone.
    pub survivors: &'a [PathBuf],
    /// Without this consent, nothing is changed.
    pub accepts_data_loss: bool,
}

/// Says what the data holds and what would be lost, and repairs it if that is accepted.
///
/// # Errors
/// Data that cannot be repaired, or no consent.
pub fn run(options: &Options<'_>) -> Outcome {
    let dir = report::escape::shell_word(options.data_dir.display());
    let failed = |error: node::RepairError| Failure::new(types::with_sources(&error));
    let Options { keys, key_flag, .. } = options;
    member::check_keys(options.data_dir, keys.as_ref())?;
    let survivor = Survivor::open(options.data_dir, keys.as_ref()).map_err(failed)?;
    let (survey, catalog) = (survivor.member.survey(), &survivor.catalog);
    let stored = keyspaces::stored_groups(options.data_dir).map_err(Failure::new)?;
    let _journal = node::Journal::of(options.data_dir); // so that it is read once, and not for each group
    let groups = open_groups(&stored, keys.as_ref(), survivor.last_fork.as_ref())?;
    for (stored, group) in stored.iter().zip(&groups) {
        let Survey { last_epoch, last, damaged, .. } = group.survey();
        let discarded = if *damaged > 0 {
            format!("; {damaged} damaged slots would be discarded")
        } else {
            String::new()
        };
        output::line(format_args!(
            "{}: its log ends at term {last_epoch}, slot {last}{discarded}",
            label(stored, catalog.as_ref())
        ))?;
    }
    // Each log ends at a time of its own. That of `system` says which work may be lost.
    let system = stored.iter().zip(&groups).find(|(stored, _)| stored.keyspace == SYSTEM);
    let until_ms = system.map_or(survey, |(_, group)| group.survey()).time_ms;
    let drawn = fork::draw(ForkCause::Repair, &Fork::history_after(survivor.last_fork.clone()), until_ms);
    let own = Summary::new(
        survey,
        stored.iter().zip(&groups).map(|(stored, group)| (stored.id, stored.serial, group.survey())),
        &drawn,
    );
    if let Some(path) = options.save_summary {
        own.write(path)?;
        return output::line(format_args!(
            "saved; copy {} to every survivor, and name all summaries in --survivors",
            path.display()
        ));
    }
    let survivors = match options.survivors.is_empty() {
        true => Survivors::alone(survey.member, own),
        false => Survivors::read(options.survivors, survey.member, &own)?,
    };
    let members = survivors.members();
    show(survey, &members)?;
    match catalog {
        Some(catalog) => {
            let is_kept = |id: &GroupId| {
                survivors
                    .best(*id)
                    .is_some_and(|(best, _)| members.len() > 1 || !catalog.is_retired(*id, best))
            };
            for loss in losses(catalog, &members, &survivors.groups().filter(is_kept).collect::<Vec<_>>()) {
                output::line(loss)?;
            }
        }
        None => {
            output::warning("the catalog is unreadable: any shard that is not listed above would be lost")
        }
    }
    if groups.iter().chain([&survivor.member]).all(|group| group.survey().version.has(Feature::Forks)) {
        output::line(
            "Revisions and fences rise, and open sagas, transactions and messages wait for `althing fork resume`.",
        )?;
    } else {
        output::warning(
            "before cluster version 5, a repair can take revisions and fences back, and open sagas go on at once",
        );
    }
    if !options.accepts_data_loss {
        let files: String = options
            .survivors
            .iter()
            .map(|path| format!(" --survivors {}", report::escape::shell_word(path.display())))
            .collect();
        let condition =
            if members.len() > 1 { "run this on every survivor" } else { "and no survivor's log is newer" };
        return Err(Failure::new("nothing was changed").next(format_args!(
            "if the quorum cannot be restored, {condition}: althing repair-quorum --data-dir {dir}{key_flag}{files} --i-accept-data-loss"
        )));
    }
    // The summaries may be those of an earlier repair.
    let fork = survivors
        .fork()
        .filter(|agreed| survivor.last_fork.as_ref().is_none_or(|last| last.id < agreed.id))
        .unwrap_or(&drawn);
    repair(options.data_dir, survivor, stored.iter().zip(groups), &survivors, fork)?;
    let start =
        if members.len() > 1 { "once every survivor is repaired, start them" } else { "start this member" };
    output::line(format_args!(
        "done: {start} as before. Never start the others on their old data; add them again, \
         with empty directories: althing members add NAME --peer-urls URL"
    ))
}

/// Group 0 comes last: if this is interrupted, the member does not serve until the repair is repeated.
fn repair<'a>(
    data_dir: &Path,
    mut survivor: Survivor,
    groups: impl Iterator<Item = (&'a StoredGroup, OfflineMember)>,
    survivors: &Survivors,
    fork: &Fork,
) -> Result<(), Failure> {
    let (me, members) = (survivor.member.survey().member, survivors.members());
    let failed = |error: node::RepairError| Failure::new(types::with_sources(&error));
    let aside = |survey: &Survey| format!("before-repair-{}-{}", survey.last_epoch, survey.last);
    for (stored, mut group) in groups {
        if members.len() > 1
            && survivors.best(stored.id).map(|(best, _)| best)
                != Some(Replica { member: me, serial: stored.serial })
        {
            let target = stored.path.with_extension(aside(group.survey()));
            drop(group);
            let moved = std::fs::rename(&stored.path, &target)
                .and_then(|()| File::open(target.join(".."))?.sync_all());
            moved.map_err(|error| {
                Failure::new(format_args!("cannot move {}: {error}", stored.path.display()))
            })?;
            output::line(format_args!(
                "another survivor's replica goes on; this one is kept in {}",
                target.display()
            ))?;
            continue;
        }
        if stored.keyspace == SYSTEM {
            group.append(fork::event(fork, group.survey().version).to_bytes());
        }
        // The cluster promotes or removes them as its catalog says.
        group.go_on_with(&members, Standing::Learner).map_err(failed)?;
    }
    if let Some((Replica { member: best, .. }, _)) =
        survivors.best(GroupId(0)).filter(|(best, _)| best.member != me)
    {
        let target = data_dir.join(aside(survivor.member.survey()));
        survivor.member.start_over(best, &target).map_err(failed)?;
        return output::line(format_args!(
            "another survivor's log of default goes on; this one is kept in {}",
            target.display()
        ))
        .map(drop);
    }
    if let Some(catalog) = survivor.catalog.clone().filter(|_| members.len() > 1) {
        let best = survivors.groups().filter_map(|id| Some((id, survivors.best(id)?.0)));
        survivor
            .replace_catalog(&best.fold(catalog, |catalog, (id, replica)| catalog.with_adopted(id, replica)));
    }
    fork::raise_counters(&mut survivor.member, &EtcdModel::default(), survivor.last_fork.as_ref());
    survivor.record_fork(fork);
    survivor.member.go_on_with(&members, Standing::Joining).map_err(failed)
}

/// Opens every group but group 0. Each raises its counters if it goes on.
fn open_groups(
    stored: &[StoredGroup],
    keys: Option<&Keyring>,
    last: Option<&Fork>,
) -> Result<Vec<OfflineMember>, Failure> {
    let mut models = built_in::models();
    models.push(std::sync::Arc::new(keyspaces::RelayModel));
    let open = |StoredGroup { path, keyspace, model, .. }: &StoredGroup| {
        let refusal = |why: String| {
            Failure::new(format_args!("keyspace {keyspace} cannot be repaired: {why}")).next(format_args!(
                "to give this keyspace up: move {} away, repair again, and delete the keyspace",
                report::escape::shell_word(path.display())
            ))
        };
        let found = models.iter().find(|known| known.name() == model);
        let model = found.ok_or_else(|| refusal(format!("unknown model {model:?}")))?;
        let mut group =
            model.open_offline(path, keys).map_err(|error| refusal(types::with_sources(&error)))?;
        fork::raise_counters(&mut group, &**model, last);
        Ok(group)
    };
    stored.iter().map(open).collect()
}

/// A group's keyspace, and its shard if there are several.
fn label(stored: &StoredGroup, catalog: Option<&Catalog>) -> String {
    let listed = catalog.and_then(|catalog| catalog.group(stored.id));
    let shards = listed.map_or(&[][..], |(keyspace, _)| &keyspace.groups);
    match shards.iter().position(|group| group.id == stored.id).filter(|_| shards.len() > 1) {
        Some(shard) => format!("keyspace {}, shard {shard}", stored.keyspace),
        None => format!("keyspace {}", stored.keyspace),
    }
}

/// A line for each keyspace with data that only members other than the `survivors` hold. `kept` are the groups that they have.
fn losses(catalog: &Catalog, survivors: &[NodeId], kept: &[GroupId]) -> Vec<String> {
    let why = if survivors.len() > 1 { "no survivor has a replica" } else { "this member has no replica" };
    let loss = |Keyspace { name, replicas, groups, ring, .. }: &Keyspace| {
        let replicas = (*replicas)? as usize;
        if let Some(ring) = ring {
            let lost = ring.hosts.iter().filter(|host| !survivors.contains(host)).count();
            let has_all_keys = lost < replicas.min(ring.hosts.len());
            return (!has_all_keys)
                .then(|| format!("keyspace {name}: the keys that only other members hold would be lost"));
        }
        let lost =
            groups.iter().enumerate().filter(|(_, group)| group.is_ready() && !kept.contains(&group.id));
        let lost: Vec<_> = lost.map(|(shard, _)| shard.to_string()).collect();
        let what = match &lost[..] {
            [] => return None,
            all if all.len() == groups.len() => "all of it".to_owned(),
            [only] => format!("shard {only} of {}", groups.len()),
            several => format!("shards {} of {}", several.join(", "), groups.len()),
        };
        Some(format!("keyspace {name}: {what} would be lost, because {why}"))
    };
    // A memory-only keyspace has ended with the processes anyway, and begins again by itself.
    catalog.keyspaces().iter().filter(|keyspace| !keyspace.is_memory_only()).filter_map(loss).collect()
}

fn show(survey: &Survey, survivors: &[NodeId]) -> Outcome {
    output::line(format_args!(
        "member {} of cluster {:x}: its log ends at term {}, slot {}; its state is applied up to slot {}",
        survey.member, survey.cluster, survey.last_epoch, survey.last, survey.applied
    ))?;
    if survey.damaged > 0 {
        output::line(format_args!("{} later slots are damaged and would be discarded", survey.damaged))?;
    }
    let mut rows = Table::new(&["id", "name", "peers", ""]);
    for member in &survey.members {
        let fate = if survivors.contains(&member.id) { "stays" } else { "would be removed" };
        rows.add_row([
            member.id.to_string(),
            member.name.clone(),
            member.peer_urls.join(","),
            fate.to_owned(),
        ]);
    }
    output::line(rows)?;
    if survivors.len() > 1 {
        return output::line(
            "The removed members may have acknowledged writes that no survivor has. They would be lost.",
        );
    }
    output::line(
        "The other members may have acknowledged writes that are not in this log. They would be lost, \
         and this member cannot detect them.\nIf other members have survived, run this command with --save-summary on each, \
         and then with --survivors. That keeps them all, and the newest log of each shard.",
    )
}

#[cfg(test)]
mod tests {
    use keyspaces::{Spec, Topology};

    use super::*;

    #[test]
    fn every_shard_without_a_replica_on_the_survivor_is_named() {
        let mut cluster = Topology::default().with_member(NodeId(1), None).with_member(NodeId(2), None);
        for (name, model, shards) in [("cache", "redis", 4), ("carts", "eventual", 1), ("events", "etcd", 1)]
        {
            cluster = cluster
                .with_keyspace(&Spec { shards, replicas: Some(1), ..Spec::new(name, model, 1) })
                .unwrap();
        }
        let stored = [1, 2, 3].map(|id| StoredGroup {
            id: GroupId(id),
            serial: 0,
            path: PathBuf::new(),
            keyspace: "cache".to_owned(),
            model: "redis".to_owned(),
        });
        let both = losses(&cluster.catalog, &[NodeId(1), NodeId(2)], &[1, 2, 3, 4].map(GroupId));
        assert_eq!(both, ["keyspace events: all of it would be lost, because no survivor has a replica"]);
        assert_eq!(
            losses(&cluster.catalog, &[NodeId(1)], &[GroupId(1), GroupId(3)]),
            [
                "keyspace cache: shards 1, 3 of 4 would be lost, because this member has no replica",
                "keyspace carts: the keys that only other members hold would be lost",
                "keyspace events: all of it would be lost, because this member has no replica",
            ]
        );
        assert_eq!(label(&stored[2], Some(&cluster.catalog)), "keyspace cache, shard 2");
    }
}
