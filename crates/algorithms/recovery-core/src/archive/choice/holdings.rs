//! What a destination holds, which cluster each part is from, and which parts have taken the place of others.

use std::collections::{BTreeMap, BTreeSet};

use types::ColdSort;

use crate::archive::{Cause, Head, Index, Origin, When};

/// The characters of a disk's id that name a cluster.
const LABEL_LEN: usize = 8;

/// The timelines and backups of a destination.
#[derive(Clone, Debug, Default)]
pub struct Holdings {
    all: Vec<Holding>,
}

/// One head of a timeline, or a backup.
#[derive(Clone, Debug)]
pub struct Holding {
    /// Its directory in the destination.
    pub name: String,
    /// Which it is.
    pub contents: Contents,
    /// The wall clock when it was begun.
    pub begun_ms: i64,
    /// Whether its timeline has other heads.
    pub is_split: bool,
    /// Whether its cluster counts as a drill. It then supersedes only its own earlier parts.
    pub is_drill: bool,
    /// A short name of its cluster; empty if that is not known.
    pub cluster: String,
    /// Whether it has no parent and holds nothing, and an earlier cluster in the destination holds something.
    pub is_empty_successor: bool,
    /// The same as of its last count. Later entries may have written keys, so this alone is no reason to pass it over.
    pub was_empty_successor: bool,
    /// When the first holding of its cluster was begun.
    cluster_begun_ms: i64,
    /// Of a backup that names its runs.
    lifetime: Option<Lifetime>,
}

/// Backups are from one lifetime of a cluster if they share a run, directly or through others in between. A copy of the cluster's disks
/// has another one, and so has the cluster after all its members were restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lifetime {
    number: usize,
    begun_ms: i64,
}

/// See [`Holding`].
#[derive(Clone, Debug)]
pub enum Contents {
    /// A continuous archive.
    Timeline(Head),
    /// A scheduled backup, whatever its state.
    Backup(Backup),
}

/// What a backup's manifest says.
#[derive(Clone, Debug, Default)]
pub struct Backup {
    /// The moment that it holds; `None` if it has no readable manifest.
    pub moment_ms: Option<i64>,
    /// Whether it has no gaps.
    pub is_complete: bool,
    /// Its keys, as far as they were counted.
    pub keys: Option<u64>,
    /// Whether all its keyspaces were counted, and have no key.
    pub is_empty: bool,
    /// As [`Index::disks`].
    pub disks: Vec<String>,
    /// A random id for the process of each member. Empty if release 0.4.0 or an earlier one wrote it.
    pub runs: Vec<String>,
}

/// Holdings are from one cluster if they share a disk, directly or through others in between.
struct Cluster {
    disks: BTreeSet<String>,
    label: String,
    begun_ms: i64,
    has_data: bool,
}

impl Holdings {
    /// Sorts them, and finds out which are from the same cluster.
    pub fn new(mut all: Vec<Holding>) -> Holdings {
        // A timeline without a moment must not make its cluster count as the first.
        all.cold_sort_by_key(|holding| (holding.start_ms().is_none(), holding.begun_ms, holding.end_ms()));
        let mut clusters: Vec<Cluster> = Vec::new();
        for holding in all.iter_mut().filter(|it| it.start_ms().is_some() || !it.disks().is_empty()) {
            let shares_disk = |cluster: &Cluster| holding.disks().iter().any(|it| cluster.disks.contains(it));
            let own = clusters.iter().position(shares_disk).unwrap_or_else(|| {
                let label = holding.disks().iter().min().map(|disk| disk.chars().take(LABEL_LEN).collect());
                let label = label.unwrap_or_default();
                clusters.push(Cluster {
                    disks: [].into(),
                    label,
                    begun_ms: holding.begun_ms,
                    has_data: false,
                });
                clusters.len() - 1
            });
            let has_parent = holding.origin().is_some_and(|origin| origin.parent.is_some());
            holding.was_empty_successor =
                holding.is_empty() && !has_parent && clusters[..own].iter().any(|it| it.has_data);
            let is_uncounted = holding.index().is_some_and(Index::has_uncounted_entries);
            holding.is_empty_successor = holding.was_empty_successor && !is_uncounted;
            let cluster = &mut clusters[own];
            cluster.disks.extend(holding.disks().iter().cloned());
            cluster.has_data |= !holding.is_empty() || is_uncounted;
            holding.cluster.clone_from(&cluster.label);
            holding.cluster_begun_ms = cluster.begun_ms;
        }
        find_lifetimes(&mut all);
        all.cold_sort_by_key(|holding| (holding.end_ms() == 0, holding.end_ms()));
        Holdings { all }
    }

    /// Ascending by their latest moment.
    pub fn all(&self) -> &[Holding] {
        &self.all
    }

    /// The holdings of the cluster that has these disks now.
    pub(super) fn written_from(&self, disks: &[String]) -> Vec<&Holding> {
        let sharing = self.all.iter().filter(|it| it.disks().iter().any(|disk| disks.contains(disk)));
        let clusters: BTreeSet<_> = sharing.map(|holding| &holding.cluster).collect();
        self.all.iter().filter(|holding| clusters.contains(&holding.cluster)).collect()
    }
}

/// `all` is in the order in which they were begun.
fn find_lifetimes(all: &mut [Holding]) {
    let mut by_run: BTreeMap<String, Lifetime> = BTreeMap::new();
    for (number, holding) in all.iter_mut().enumerate() {
        let Contents::Backup(Backup { runs, .. }) = &holding.contents else { continue };
        let known = runs.iter().find_map(|run| by_run.get(run).copied());
        let lifetime = known.unwrap_or(Lifetime { number, begun_ms: holding.end_ms() });
        by_run.extend(runs.iter().map(|run| (run.clone(), lifetime)));
        holding.lifetime = (!runs.is_empty()).then_some(lifetime);
    }
}

impl Holding {
    /// The holdings of the timeline `name`.
    pub fn of_timeline(name: &str, begun_ms: i64, heads: Vec<Head>) -> impl Iterator<Item = Holding> {
        let is_split = heads.len() > 1;
        heads
            .into_iter()
            .map(move |head| Holding { is_split, ..Holding::new(name, begun_ms, Contents::Timeline(head)) })
    }

    /// The holding of the backup `name`.
    pub fn of_backup(name: &str, begun_ms: i64, backup: Backup) -> Holding {
        Holding::new(name, begun_ms, Contents::Backup(backup))
    }

    fn new(name: &str, begun_ms: i64, contents: Contents) -> Holding {
        Holding {
            name: name.to_owned(),
            contents,
            begun_ms,
            is_split: false,
            is_drill: false,
            cluster: String::new(),
            is_empty_successor: false,
            was_empty_successor: false,
            cluster_begun_ms: begun_ms,
            lifetime: None,
        }
    }

    /// What names it, and nothing else, in the destination: `NAME`, or `NAME@WRITER` for one head of several.
    pub fn address(&self) -> String {
        match self.head().filter(|_| self.is_split) {
            Some(head) => format!("{}@{}", self.name, head.writer),
            None => self.name.clone(),
        }
    }

    /// The head, if it is a timeline.
    pub fn head(&self) -> Option<&Head> {
        match &self.contents {
            Contents::Timeline(head) => Some(head),
            Contents::Backup(_) => None,
        }
    }

    /// The index, if it is a timeline.
    pub fn index(&self) -> Option<&Index> {
        self.head().map(|head| &*head.index)
    }

    /// The wall clock at its earliest moment; `None` if it has none.
    pub fn start_ms(&self) -> Option<i64> {
        match &self.contents {
            Contents::Timeline(Head { index, .. }) => index.start_ms.map(|start_ms| index.wall_ms(start_ms)),
            Contents::Backup(backup) => backup.moment_ms,
        }
    }

    /// The wall clock at its latest moment.
    pub fn end_ms(&self) -> i64 {
        match &self.contents {
            Contents::Timeline(Head { index, .. }) => index.wall_ms(index.end_ms),
            Contents::Backup(backup) => backup.moment_ms.unwrap_or(self.begun_ms),
        }
    }

    /// Its keys then, as far as they were counted.
    pub fn keys(&self) -> Option<u64> {
        match &self.contents {
            Contents::Timeline(head) => Some(head.index.keys()),
            Contents::Backup(backup) => backup.keys,
        }
    }

    pub(crate) fn origin(&self) -> Option<&Origin> {
        self.index()?.origin.as_ref()
    }

    pub(super) fn is_among(&self, holdings: &[&Holding]) -> bool {
        holdings.iter().any(|holding| std::ptr::eq(*holding, self))
    }

    /// Whether it could be the timeline of a new cluster. A cluster in use has such a timeline too, until its first bases are stored.
    pub(super) fn awaits_restore(&self) -> bool {
        (self.was_empty_successor || self.start_ms().is_none())
            && self.origin().is_none_or(|it| it.parent.is_none())
    }

    /// Whether it has no moment yet, but shows that a cluster went on beside `chosen`, with a history that may be the wanted one.
    pub(super) fn contests(&self, chosen: &Holding, when: &When) -> bool {
        let Some(origin) = self.origin().filter(|_| self.start_ms().is_none()) else { return false };
        let is_other_cluster = self.cluster != chosen.cluster;
        // A copy of the disks has the same `cluster`. So has an interrupted attempt to fork, but that began before the one that succeeded.
        let may_be_copy = chosen.head().is_some()
            && chosen.begun_ms < self.begun_ms
            && (origin.cause == Cause::Foreign || !chosen.is_superseded_by(self));
        let is_rival = match (origin.cause, when) {
            (Cause::Lost | Cause::Foreign | Cause::Diverged, When::Newest) => is_other_cluster || may_be_copy,
            (Cause::Lost, _) => is_other_cluster,
            _ => false,
        };
        is_rival && !self.is_superseded_by(chosen)
    }

    pub(crate) fn is_complete(&self) -> bool {
        !matches!(&self.contents, Contents::Backup(backup) if !backup.is_complete)
    }

    /// Whether `later` has taken its place. What counts as a drill may be production that nobody has promoted, so one drill does not
    /// supersede another either.
    pub(crate) fn is_superseded_by(&self, later: &Holding) -> bool {
        let is_same_drill = self.is_drill && self.cluster == later.cluster;
        (!later.is_drill || is_same_drill) && self.is_followed_by(later)
    }

    /// Whether this one had ended when the cluster of `later` began, or is an earlier part of that cluster.
    ///
    /// Among timelines with an origin no clock decides that.
    pub(crate) fn is_followed_by(&self, later: &Holding) -> bool {
        if let (Some(head), Some(origin)) = (self.head(), later.origin()) {
            let names = [self.name.clone(), format!("{}@{}", self.name, head.writer)];
            return names
                .iter()
                .filter_map(|name| origin.seen.get(name))
                .any(|end_ms| head.index.end_ms <= *end_ms);
        }
        if self
            .lifetime
            .zip(later.lifetime)
            .is_some_and(|(own, other)| own != other && other.begun_ms <= self.end_ms())
        {
            return false;
        }
        match self.cluster == later.cluster {
            true if self.head().is_some() && self.name == later.name => false,
            true if self.origin().is_some() && later.head().is_some() => false,
            true => (self.end_ms(), &self.name) < (later.end_ms(), &later.name),
            // A name has whole seconds.
            false => self.end_ms() < later.cluster_begun_ms + 1000 && self.end_ms() < later.end_ms(),
        }
    }

    fn is_empty(&self) -> bool {
        match &self.contents {
            Contents::Timeline(head) => head.index.is_empty(),
            Contents::Backup(backup) => backup.is_empty,
        }
    }

    fn disks(&self) -> &[String] {
        match &self.contents {
            Contents::Timeline(head) => &head.index.disks,
            Contents::Backup(backup) => &backup.disks,
        }
    }
}
