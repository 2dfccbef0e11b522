//! `althing repair-quorum`: a survivor of a lost quorum goes on alone, because a person says so.

use std::path::PathBuf;

use clap::Args;
use encryption::Keyring;
use keyspaces::{Catalog, Keyspace, Replica, StoredGroup, Survivor};
use node::{OfflineMember, Survey};
use types::NodeId;

use crate::failure::{Failure, Outcome, chain};
use crate::key_file::KeyFileArg;
use crate::output;
use crate::table::Table;

/// `althing repair-quorum`.
#[derive(Clone, Debug, Args)]
pub struct RepairArgs {
    /// The data directory of a stopped member
    #[arg(long)]
    data_dir: PathBuf,
    #[command(flatten)]
    key_file: KeyFileArg,
    /// Perform the repair: this member becomes the only one, and writes that it lacks are lost
    #[arg(long)]
    i_accept_data_loss: bool,
}

/// Says what the data holds and what would be lost; makes the member the only one if that is accepted.
///
/// # Errors
/// Data that cannot be repaired, or no consent.
pub fn run(args: &RepairArgs) -> Outcome {
    let dir = report::escape::shell_word(args.data_dir.display());
    let failed = |error: node::RepairError| Failure::new(chain(&error));
    let (keys, key_flag) = (args.key_file.keys()?, args.key_file.repeated());
    member::check_keys(&args.data_dir, keys.as_ref())?;
    let Survivor { member, catalog } = Survivor::open(&args.data_dir, keys.as_ref()).map_err(failed)?;
    let stored = keyspaces::stored_groups(&args.data_dir).map_err(Failure::new)?;
    let groups = open_groups(&stored, keys.as_ref())?;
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
    show(member.survey())?;
    match &catalog {
        Some(catalog) => {
            for loss in losses(catalog, member.survey().member, &stored) {
                output::line(loss)?;
            }
        }
        None => {
            output::warning("the catalog is unreadable: any shard that is not listed above would be lost")
        }
    }
    if !args.i_accept_data_loss {
        return Err(Failure::new("nothing was changed").next(format_args!(
            "if the quorum cannot be restored, and no survivor's log is newer: althing repair-quorum \
             --data-dir {dir}{key_flag} --i-accept-data-loss"
        )));
    }
    // Group 0 last: if this is interrupted, the member does not serve until the repair is repeated.
    for (stored, mut group) in stored.iter().zip(groups) {
        if stored.keyspace == keyspaces::SYSTEM {
            group.append(&keyspaces::restored_mark());
        }
        group.go_on_alone().map_err(failed)?;
    }
    member.go_on_alone().map_err(failed)?;
    output::line(format_args!(
        "done: start this member as before. Never start the others on their old data; add them again, \
         with empty directories: althing members add NAME --peer-urls URL"
    ))
}

/// Opens every group but group 0.
fn open_groups(stored: &[StoredGroup], keys: Option<&Keyring>) -> Result<Vec<OfflineMember>, Failure> {
    let models = built_in::models();
    let open = |StoredGroup { path, keyspace, model, .. }: &StoredGroup| {
        let refusal = |why: String| {
            Failure::new(format_args!("keyspace {keyspace} cannot be repaired: {why}")).next(format_args!(
                "to give this keyspace up: move {} away, repair again, and delete the keyspace",
                report::escape::shell_word(path.display())
            ))
        };
        let found = models.iter().find(|known| known.name() == model);
        let opened =
            found.ok_or_else(|| refusal(format!("unknown model {model:?}")))?.open_offline(path, keys);
        opened.map_err(|error| refusal(chain(&error)))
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

/// A line for each keyspace with data that only other members hold.
fn losses(catalog: &Catalog, member: NodeId, stored: &[StoredGroup]) -> Vec<String> {
    let is_kept =
        |stored: &&StoredGroup| !catalog.is_retired(stored.id, Replica { member, serial: stored.serial });
    let kept: Vec<_> = stored.iter().filter(is_kept).map(|stored| stored.id).collect();
    let loss = |Keyspace { name, replicas, groups, ring, .. }: &Keyspace| {
        let replicas = (*replicas)? as usize;
        if let Some(ring) = ring {
            let has_all_keys = ring.hosts.contains(&member) && ring.hosts.len() <= replicas;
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
        Some(format!("keyspace {name}: {what} would be lost, because this member has no replica"))
    };
    catalog.keyspaces().iter().filter_map(loss).collect()
}

fn show(survey: &Survey) -> Outcome {
    output::line(format_args!(
        "member {} of cluster {:x}: its log ends at term {}, slot {}; its state is applied up to slot {}",
        survey.member, survey.cluster, survey.last_epoch, survey.last, survey.applied
    ))?;
    if survey.damaged > 0 {
        output::line(format_args!("{} later slots are damaged and would be discarded", survey.damaged))?;
    }
    let mut rows = Table::new(&["id", "name", "peers", ""]);
    for member in &survey.members {
        let fate = if member.id == survey.member { "stays" } else { "would be removed" };
        rows.add_row([
            member.id.to_string(),
            member.name.clone(),
            member.peer_urls.join(","),
            fate.to_owned(),
        ]);
    }
    output::line(rows)?;
    output::line(
        "The other members may have acknowledged writes that are not in this log. They would be lost, \
         and this member cannot detect them.\nRun this command on every survivor, and repair the one \
         with the highest term and, within it, the highest slot.",
    )
}

#[cfg(test)]
mod tests {
    use keyspaces::{GroupId, Spec, Topology};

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
        // The files of group 2, which is shard 1, are left over: its replica is on the other member.
        assert_eq!(
            losses(&cluster.catalog, NodeId(1), &stored),
            [
                "keyspace cache: shards 1, 3 of 4 would be lost, because this member has no replica",
                "keyspace carts: the keys that only other members hold would be lost",
                "keyspace events: all of it would be lost, because this member has no replica",
            ]
        );
        assert_eq!(label(&stored[2], Some(&cluster.catalog)), "keyspace cache, shard 2");
    }
}
