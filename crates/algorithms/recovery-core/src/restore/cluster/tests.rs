//! Restores into a model of a cluster.

use super::*;

const KINDS: [Kind; 5] = [Kind::Default, Kind::Zookeeper, Kind::System, Kind::MemoryOnly, Kind::Other];
const SYSTEM: usize = 2;
const CACHE: usize = 3;

#[test]
fn a_new_cluster_is_checked_locked_and_filled_with_sessions_last() {
    let mut steps = Cluster::with(&[0, 1]).attempt(usize::MAX);
    steps.retain(|step| !matches!(step, Step::Record(_) | Step::Finish(_)));
    assert_eq!(
        format!("{steps:?}"),
        "[CheckEmpty(0), CheckEmpty(1), CheckPlacement(2), CheckPlacement(3), CheckPlacement(4), Lock, AddOptions(1), \
         Create(2), Create(3), Create(4), Fill(0), Fill(2), Fill(3), Fill(4), Fill(1), RecordFork, AdmitUsers]"
    );
}

#[test]
fn a_restore_ends_whole_after_any_two_interruptions_with_restarts() {
    for existing in [&[0][..], &[0, 1, 2, 3, 4]] {
        let length = Cluster::with(existing).attempt(usize::MAX).len();
        for (first, second) in (0..length).flat_map(|first| (0..length).map(move |second| (first, second))) {
            let mut cluster = Cluster::with(existing);
            let has_ended = [first, second, usize::MAX].into_iter().any(|limit| {
                cluster.filled.remove(&CACHE);
                cluster.attempt(limit).last() == Some(&Step::AdmitUsers)
            });
            assert!(
                has_ended && cluster.filled.len() == KINDS.len() && !cluster.is_hidden,
                "{first}, {second}"
            );
        }
    }
}

#[test]
fn only_the_same_restore_is_resumed() {
    let refusal = |fingerprint, bump| {
        let found = Found { records: vec!["backup a+7".to_owned()], is_locked: false };
        ClusterRestore::new(Cluster::with(&[0]).saved(), fingerprint, Bumps::Given(bump), found).err()
    };
    assert_eq!(refusal("a", 7), None);
    assert_eq!([refusal("b", 7), refusal("a", 8)], [Some(Refusal::OtherRestore); 2]);
}

#[test]
fn a_backup_without_users_needs_a_locked_cluster() {
    let refusal = |is_locked| {
        let saved = Cluster::with(&[]).saved().split_off(1);
        ClusterRestore::new(saved, "a", Bumps::Given(0), Found { is_locked, ..Found::default() }).err()
    };
    assert_eq!([refusal(false), refusal(true)], [Some(Refusal::NoUsers), None]);
}

#[derive(Default)]
struct Cluster {
    found: Found,
    existing: BTreeSet<usize>,
    filled: BTreeSet<usize>,
    is_hidden: bool,
}

impl Cluster {
    fn with(existing: &[usize]) -> Cluster {
        Cluster { existing: existing.iter().copied().collect(), ..Cluster::default() }
    }

    fn saved(&self) -> Vec<Saved> {
        let saved =
            |at: usize| Saved { name: at.to_string(), kind: KINDS[at], exists: self.existing.contains(&at) };
        (0..KINDS.len()).map(saved).collect()
    }

    /// Carries out up to `limit` steps, and returns them.
    fn attempt(&mut self, limit: usize) -> Vec<Step> {
        let mut restore =
            ClusterRestore::new(self.saved(), "a", Bumps::Given(0), self.found.clone()).unwrap();
        let mut steps = Vec::new();
        while steps.len() < limit
            && let Some(step) = restore.next_step()
        {
            match &step {
                Step::CheckEmpty(at) => assert!(!self.filled.contains(at)),
                Step::Record(record) => self.found.records.push(record.clone()),
                Step::Lock => self.found.is_locked = true,
                Step::Create(at) => {
                    assert!(self.existing.insert(*at));
                    self.is_hidden |= *at == SYSTEM;
                    restore.handle_created(*at);
                }
                Step::HideSystem => self.is_hidden = true,
                Step::RecordFork => self.is_hidden = false,
                Step::Fill(at) | Step::Adopt(at) => {
                    assert!(self.existing.contains(at) && (*at != SYSTEM || self.is_hidden));
                    self.filled.insert(*at);
                }
                _ => {}
            }
            steps.push(step);
        }
        steps
    }
}
