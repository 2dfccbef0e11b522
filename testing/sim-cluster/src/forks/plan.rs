//! Which forks a run ends with, and what else happens around each.

use std::fmt;

use types::Rng;

use crate::archive::DIRECTORY;
use crate::mix::{Feature, Mix, rng_of};
use crate::setup::pick;

/// Consecutive seeds begin with these in turn.
const FIRST_KINDS: [Kind; 5] = [Kind::Drill, Kind::Promotion, Kind::Repair, Kind::Restore, Kind::Replacement];
const LATER_KINDS: [Kind; 9] = [
    Kind::Promotion,
    Kind::Promotion,
    Kind::Repair,
    Kind::Repair,
    Kind::Restore,
    Kind::StaleRestore,
    Kind::Replacement,
    Kind::ArchiveRestore,
    Kind::Drill,
];

/// The forks of one run, in order.
#[derive(Clone, Default)]
pub struct Plan {
    pub(super) forks: Vec<Fork>,
    pub(super) destination: Option<Destination>,
    /// Whether a cluster on copied disks runs before the first fork, and shares only the archive.
    pub(super) has_archive_twin: bool,
}

/// What all clusters write to one directory: production, its successors, drills, twins and mirrors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Destination {
    Archive,
    /// They are due every hour, which no run lasts.
    Backups,
}

#[derive(Clone, Copy)]
pub(super) struct Fork {
    pub kind: Kind,
    /// It runs beside production before the fork.
    pub twin: Option<Twin>,
    /// A mirror that follows the history which is then lost.
    pub bystander: Option<Bystander>,
    /// Whether sagas, TCC, XA and messages are open too. Waiting for their time-outs is slow, so one fork of a run has them.
    pub has_orders: bool,
    /// Whether the next fork comes before the operator has resumed this one's work.
    pub is_left_open: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A second cluster is restored from the archive, while production goes on.
    Drill,
    /// A mirror that is behind is promoted by force.
    Promotion,
    /// A member that is behind goes on alone.
    Repair,
    /// A new cluster on the same machines is restored from a backup.
    Restore,
    /// The same, from a backup that is older than all earlier forks.
    StaleRestore,
    /// The same, from a past moment of the archive.
    ArchiveRestore,
    /// `system` is replaced by its backup, while its services run. So are the keyspaces of Redis and ZooKeeper, and a prefix of `default`.
    Replacement,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Twin {
    /// A second process of one member.
    Member,
    /// A cluster on copies of all disks.
    Cluster,
    /// The same, while production has no transactions.
    IdleCluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bystander {
    /// It has only its first copy of the writes that are lost.
    New,
    /// It has followed them entry by entry.
    Old,
    /// The same, and it is down until the new history's log is longer than the lost one's.
    Away,
}

impl Plan {
    pub fn draw(seed: u64, mix: &Mix) -> Plan {
        let first = match () {
            () if mix.has(Feature::Mirror) => Kind::Promotion,
            () if mix.has(Feature::Restore) => Kind::Restore,
            () if mix.has(Feature::Forks) => FIRST_KINDS[(seed % FIRST_KINDS.len() as u64) as usize],
            () => return Plan::default(),
        };
        if !mix.has(Feature::Forks) {
            return Plan { forks: vec![Fork::plain(first)], ..Plan::default() };
        }
        let mut rng = rng_of(seed, "plan of forks");
        let archive = Some(Destination::Archive);
        let destination = match () {
            () if mix.has(Feature::Mirror) => None,
            () if first.needs_archive() => archive,
            () => pick(&mut rng, &[None, Some(Destination::Backups), archive]),
        };
        let kinds = Vec::from_iter(
            LATER_KINDS.into_iter().filter(|it| destination == archive || !it.needs_archive()),
        );
        let mut forks = vec![Fork::draw(first, &mut rng)];
        for _ in 0..pick(&mut rng, &[0, 1, 1, 2, 2]) {
            forks.push(Fork::draw(pick(&mut rng, &kinds), &mut rng));
        }
        let drawn = rng.below(forks.len() as u64) as usize;
        // The first kinds take turns, so each gets the orders in a campaign. A stale backup has none.
        let is_turn_of_first = mix.has(Feature::Small) && !seed.is_multiple_of(2);
        let with_orders = if is_turn_of_first || forks[drawn].kind == Kind::StaleRestore { 0 } else { drawn };
        forks[with_orders].has_orders = true;
        // Orders need a cluster with no other open work.
        for index in (0..forks.len() - 1).filter(|index| ![*index, index + 1].contains(&with_orders)) {
            forks[index].is_left_open = forks[index].kind != Kind::Drill && rng.below(3) > 0;
        }
        Plan { forks, destination, has_archive_twin: destination == archive && rng.below(3) == 0 }
    }

    /// What the members need from their first start on.
    pub fn flags(&self) -> Vec<String> {
        match self.destination {
            Some(Destination::Archive) => workloads::ladder::flags(DIRECTORY),
            Some(Destination::Backups) => vec![format!("--backup-to={DIRECTORY}")],
            None => Vec::new(),
        }
    }
}

impl Fork {
    fn plain(kind: Kind) -> Fork {
        Fork { kind, twin: None, bystander: None, has_orders: false, is_left_open: false }
    }

    fn draw(kind: Kind, rng: &mut Rng) -> Fork {
        let twin = pick(
            rng,
            &[
                None,
                None,
                Some(Twin::IdleCluster),
                Some(Twin::Member),
                Some(Twin::Cluster),
                Some(Twin::Cluster),
            ],
        );
        let bystander = pick(rng, &[Bystander::New, Bystander::Old, Bystander::Away]);
        Fork { twin, bystander: (rng.below(2) == 0).then_some(bystander), ..Fork::plain(kind) }
    }

    /// Whether a cluster of one member will not do.
    pub fn needs_peers(&self) -> bool {
        self.kind == Kind::Repair || self.twin == Some(Twin::Member)
    }
}

impl Kind {
    pub fn needs_archive(self) -> bool {
        matches!(self, Kind::Drill | Kind::ArchiveRestore)
    }

    /// Whether production's members are lost.
    pub fn loses_cluster(self) -> bool {
        !matches!(self, Kind::Drill | Kind::Replacement)
    }
}

/// Each part follows a comma.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.forks.iter().try_for_each(|fork| write!(f, ", {fork}"))?;
        self.destination.map_or(Ok(()), |destination| write!(f, ", Shared{destination:?}"))?;
        f.write_str(if self.has_archive_twin { "+Twin" } else { "" })
    }
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            Some(format!("{:?}", self.kind)),
            self.twin.map(|twin| format!("Twin{twin:?}")),
            self.bystander.map(|mirror| format!("{mirror:?}Mirror")),
            self.has_orders.then(|| "Orders".to_owned()),
            self.is_left_open.then(|| "LeftOpen".to_owned()),
        ];
        f.write_str(&Vec::from_iter(parts.into_iter().flatten()).join("+"))
    }
}
