//! The files by which the survivors of a lost quorum agree on whose replica of each group goes on.

use std::path::{Path, PathBuf};

use keyspaces::fork::Fork;
use keyspaces::{Feature, GroupId, Replica};
use node::Survey;
use report::failure::Failure;
use serde::{Deserialize, Serialize};
use types::{ColdSort, NodeId};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where the logs of one survivor end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Summary {
    cluster: String,
    member: String,
    logs: Vec<LogEnd>,
    /// What all survivors record if this one's group 0 goes on. From cluster version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fork: Option<Fork>,
}

/// The fields are compared in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogEnd {
    group: u64,
    pub term: u64,
    pub slot: u64,
    serial: u32,
}

/// The summaries of all survivors. Each survivor comes to the same decisions from them.
pub struct Survivors(Vec<(NodeId, Summary)>);

impl Summary {
    /// From the survey of group 0, and those of the other groups, each with the serial of its replica.
    pub fn new<'a>(
        default: &'a Survey,
        others: impl Iterator<Item = (GroupId, u32, &'a Survey)>,
        fork: &Fork,
    ) -> Summary {
        let end = |(GroupId(group), serial, survey): (_, _, &Survey)| LogEnd {
            group,
            serial,
            term: survey.last_epoch,
            slot: survey.last.0,
        };
        let logs = [(GroupId(0), 0, default)].into_iter().chain(others).map(end).collect();
        let fork = default.version.has(Feature::HistoryIdentity).then(|| fork.clone());
        Summary {
            cluster: format!("{:x}", default.cluster),
            member: format!("{:x}", default.member.0),
            logs,
            fork,
        }
    }

    pub fn write(&self, path: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self).map_err(Failure::new)?;
        std::fs::write(path, text + "\n")
            .map_err(|error| Failure::new(format_args!("cannot write {}: {error}", path.display())))
    }

    fn read(path: &Path) -> Result<(NodeId, Summary), Failure> {
        let refused = |why: &dyn std::fmt::Display| {
            Failure::new(format_args!("{} is no usable summary: {why}", path.display()))
                .next("write it with --save-summary")
        };
        let text = report::input::read_text_file(path, FILE_BYTES_MAX).map_err(|error| refused(&error))?;
        let summary: Summary = serde_json::from_str(&text).map_err(|error| refused(&error))?;
        Ok((NodeId(u64::from_str_radix(&summary.member, 16).map_err(|error| refused(&error))?), summary))
    }
}

impl Survivors {
    /// The only survivor.
    pub fn alone(member: NodeId, own: Summary) -> Survivors {
        Survivors(vec![(member, own)])
    }

    /// Reads the files, and checks them against the data of this member, whose summary is `own` now.
    pub fn read(paths: &[PathBuf], member: NodeId, own: &Summary) -> Result<Survivors, Failure> {
        let mut all = paths.iter().map(|path| Summary::read(path)).collect::<Result<Vec<_>, _>>()?;
        all.cold_sort_by_key(|(member, _)| *member);
        all.dedup();
        let survivors = Survivors(all);
        survivors.check(member, own).map_err(|why| {
            Failure::new(why).next("stop all survivors, and run --save-summary on each again")
        })?;
        Ok(survivors)
    }

    fn check(&self, member: NodeId, own: &Summary) -> Result<(), &'static str> {
        if self.0.iter().any(|(_, summary)| summary.cluster != own.cluster) {
            return Err("a summary belongs to another cluster");
        }
        if self.0.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err("there are two different summaries of one member");
        }
        let (_, saved) = self
            .0
            .iter()
            .find(|(id, _)| *id == member)
            .ok_or("this member's own summary is not among them")?;
        // An interrupted repair has only extended the logs that go on.
        let goes_on = |log: &LogEnd| {
            self.best(GroupId(log.group)).is_some_and(|(best, end)| best.member == member && end <= *log)
        };
        match own.logs.iter().all(|log| saved.logs.contains(log) || goes_on(log)) {
            true => Ok(()),
            false => Err("this member has run since its summary was saved"),
        }
    }

    pub fn members(&self) -> Vec<NodeId> {
        self.0.iter().map(|(member, _)| *member).collect()
    }

    /// The replica of a group with the newest log.
    pub fn best(&self, group: GroupId) -> Option<(Replica, LogEnd)> {
        let ends =
            self.0.iter().flat_map(|(member, summary)| summary.logs.iter().map(move |end| (*end, *member)));
        let (end, member) = ends.filter(|(end, _)| end.group == group.0).max()?;
        Some((Replica { member, serial: end.serial }, end))
    }

    /// The fork on which the survivors agree.
    pub fn fork(&self) -> Option<&Fork> {
        let (best, _) = self.best(GroupId(0))?;
        self.0.iter().find(|(member, _)| *member == best.member)?.1.fork.as_ref()
    }

    /// The groups that some survivor has a replica of.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.0.iter().flat_map(|(_, summary)| &summary.logs).map(|end| GroupId(end.group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(member: u64, logs: &[(u64, u64, u64)]) -> (NodeId, Summary) {
        let logs = logs.iter().map(|&(group, term, slot)| LogEnd { group, term, slot, serial: 0 }).collect();
        (NodeId(member), Summary { cluster: "c".to_owned(), member: member.to_string(), logs, fork: None })
    }

    #[test]
    fn each_group_goes_on_from_its_newest_log_and_an_outdated_summary_is_refused() {
        let survivors = Survivors(vec![
            summary(1, &[(0, 3, 9), (1, 2, 50)]),
            summary(2, &[(0, 2, 70), (1, 2, 51), (2, 1, 1)]),
        ]);
        assert_eq!(
            [0, 1, 2, 3].map(|id| survivors.best(GroupId(id)).map(|(best, _)| best.member.0)),
            [Some(1), Some(2), Some(2), None]
        );
        let check = |logs| survivors.check(NodeId(1), &summary(1, logs).1).is_ok();
        assert!(check(&[(0, 3, 9), (1, 2, 50)]) && check(&[(0, 4, 10)]) && !check(&[(0, 3, 9), (1, 2, 60)]));
        assert!(survivors.check(NodeId(3), &summary(3, &[]).1).is_err());
    }
}
