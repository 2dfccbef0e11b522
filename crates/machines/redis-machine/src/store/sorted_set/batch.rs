//! Looks up, adds and removes many members of a sorted set, with one pass over the ranking and one over the index.

use std::cmp::Ordering;
use std::ops::Range;

use super::{
    Index, Large, Ranking, SortedSet, UNINDEXED_LEN_MAX, decode, index_row, is_long, key_of_score,
    stored_member,
};
use crate::store::block::{Layout, Row};
use crate::store::cell::Cell;
use crate::store::rows::{Additions, BATCH_LEN_MIN, Rows, Table, Wanted, by_hash, chunks, is_few, rank_of};

/// A row of the index that may be a member's.
struct Candidate<'m> {
    member: Wanted<'m>,
    /// The rank in the index.
    row: usize,
    score: f64,
    is_left_out: bool,
}

impl Table<'_, Index> {
    /// `members` are in the order of their hashes.
    fn candidates<'m>(self, members: &[Wanted<'m>]) -> Vec<Candidate<'m>> {
        let (mut candidates, mut long) = (Vec::new(), Vec::new());
        let candidate = |member: &Wanted<'m>, rank: usize, row: Row<'_>| Candidate {
            member: *member,
            row: rank,
            score: row[1].score(),
            is_left_out: stored_member(row).is_none(),
        };
        let as_stored = |row: Row<'_>, it: &Wanted<'_>| stored_member(row).as_deref().cmp(&Some(it.name));
        self.find_each(members, as_stored, |member, place| match place {
            Ok((rank, row)) => candidates.push(candidate(member, rank, row)),
            Err(_) if is_long(member.name) => long.push(*member),
            Err(_) => {}
        });
        let as_left_out = |row: Row<'_>, _: &Wanted<'_>| stored_member(row).as_deref().cmp(&None);
        self.find_each(&long, as_left_out, |member, place| {
            candidates.extend(place.ok().map(|(rank, row)| candidate(member, rank, row)));
        });
        candidates
    }
}

impl Table<'_, Ranking> {
    /// Gives `found` the candidates whose members have their scores here, with their ranks, lowest first.
    fn confirm(self, candidates: &[Candidate<'_>], mut found: impl FnMut(&Candidate<'_>, usize)) {
        let wanted = by_score(candidates.iter().map(|it| (it.member.name, it.score)));
        self.find_each_name(&wanted, |member, place| {
            if let Ok((rank, _)) = place {
                found(&candidates[member.position], rank);
            }
        });
    }
}

/// The members in the order of the ranking.
fn by_score<'m>(members: impl Iterator<Item = (&'m [u8], f64)>) -> Vec<Wanted<'m>> {
    let wanted = |(position, (name, score))| Wanted { key: key_of_score(score), name, position };
    let mut sorted = Vec::from_iter(members.enumerate().map(wanted));
    sorted.sort_unstable();
    sorted
}

fn borrowed<N: AsRef<[u8]>>(members: &[(N, f64)]) -> impl Iterator<Item = (&[u8], f64)> {
    members.iter().map(|(member, score)| (member.as_ref(), *score))
}

/// Clears the flag of each of `wanted` that shares its key with another, or with a row of `table`.
fn keep_unique<L: Layout>(table: Table<'_, L>, wanted: &[Wanted<'_>], flags: &mut [bool]) {
    let mut alone = Vec::new();
    for equals in wanted.chunk_by(|left, right| left.key == right.key) {
        match equals {
            [only] if flags[only.position] => alone.push(*only),
            _ => equals.iter().for_each(|it| flags[it.position] = false),
        }
    }
    table.find_each(&alone, |_, _| Ordering::Equal, |it, place| flags[it.position] = place.is_err());
}

/// Adds `members` to the index of `ranking`. Neither has any of them. `ranked` is the same members [`by_score`].
fn extend_index<N: AsRef<[u8]>>(
    index: &mut Rows<Index>,
    ranking: Table<'_, Ranking>,
    members: &[(N, f64)],
    ranked: &[Wanted<'_>],
) {
    let hashed = by_hash(members, |(member, _)| member.as_ref());
    let mut is_left_out = Vec::from_iter(borrowed(members).map(|(member, _)| is_long(member)));
    if is_left_out.contains(&true) {
        keep_unique(ranking, ranked, &mut is_left_out);
        keep_unique(index.table(), &hashed, &mut is_left_out);
    }
    let mut additions = Additions::new();
    index.table().find_each(
        &hashed,
        |row, it| stored_member(row).as_deref().cmp(&(!is_left_out[it.position]).then_some(it.name)),
        |it, place| {
            let (stored, score) = ((!is_left_out[it.position]).then_some(it.name), members[it.position].1);
            additions.insert(rank_of(place), index_row(stored, &score.to_be_bytes(), it.key));
        },
    );
    index.add(&additions);
}

pub(super) fn index_of(ranking: Table<'_, Ranking>) -> Rows<Index> {
    let members = Vec::from_iter(ranking.range(0..ranking.len()).map(decode));
    let mut index = Rows::default();
    extend_index(&mut index, Rows::default().table(), &members, &by_score(borrowed(&members)));
    index
}

/// Removes the members that have `ranks` in `ranking` from `index`.
pub(super) fn remove_from_index(index: &mut Rows<Index>, ranking: Table<'_, Ranking>, ranks: Range<usize>) {
    let members = ranking.range(ranks).map(|row| decode(row).0);
    if members.len() < BATCH_LEN_MIN {
        for member in members {
            if let Some((at, _)) = index.table().find(&member, |_| true) {
                index.remove(at..at + 1);
            }
        }
        return;
    }
    let members = Vec::from_iter(members);
    let candidates = index.table().candidates(&by_hash(&members, |member| member));
    let mut rows = Vec::from_iter(candidates.iter().map(|it| it.row));
    rows.sort_unstable();
    index.remove_each(&rows);
}

impl SortedSet {
    /// No member may come twice.
    pub(crate) fn of_distinct<N: AsRef<[u8]>>(members: impl Iterator<Item = (N, f64)>) -> SortedSet {
        let mut set = SortedSet::default();
        chunks(members, |(member, _)| member.as_ref().len()).for_each(|chunk| set.insert_absent(&chunk));
        set
    }

    /// The [`score`](SortedSet::score) of each member.
    pub(crate) fn scores<N: AsRef<[u8]>>(&self, members: &[N]) -> Vec<Option<f64>> {
        if members.len() < BATCH_LEN_MIN {
            return members.iter().map(|member| self.score(member.as_ref())).collect();
        }
        self.scores_by_position(&by_hash(members, N::as_ref))
    }

    /// A member that comes again gets the later score.
    pub(crate) fn insert_all<N: AsRef<[u8]>>(&mut self, members: impl Iterator<Item = (N, f64)>) {
        self.update_all(members, |_, given| Some(given));
    }

    /// `new_score` gets a member's present score and the given one, and returns `None` to leave the member as it is. It gets the
    /// repetitions of one member in their order, but different members in any.
    pub(crate) fn update_all<N: AsRef<[u8]>>(
        &mut self,
        members: impl Iterator<Item = (N, f64)>,
        mut new_score: impl FnMut(Option<f64>, f64) -> Option<f64>,
    ) {
        if !is_few(&members) {
            return chunks(members, |(member, _)| member.as_ref().len())
                .for_each(|chunk| self.update_chunk(&chunk, &mut new_score));
        }
        for (member, given) in members {
            let (member, old) = (member.as_ref(), self.score(member.as_ref()));
            let Some(score) = new_score(old, given) else { continue };
            if old.is_some() {
                self.remove(member);
            }
            self.insert_new(member, score);
        }
    }

    /// Returns how many of `members` it had.
    pub(crate) fn remove_all<N: AsRef<[u8]>>(&mut self, members: &[N]) -> usize {
        let Some(index) = self.index().filter(|_| members.len() >= BATCH_LEN_MIN) else {
            return members.iter().filter(|member| self.remove(member.as_ref())).count();
        };
        let mut wanted = by_hash(members, N::as_ref);
        wanted.dedup_by(|later, first| first.is_same(later));
        let (mut ranks, mut rows) = (Vec::new(), Vec::new());
        self.ranking().confirm(&index.candidates(&wanted), |candidate, rank| {
            ranks.push(rank);
            rows.push(candidate.row);
        });
        rows.sort_unstable();
        self.edit(|Large { ranking, index, .. }| {
            index.iter_mut().for_each(|index| index.remove_each(&rows));
            ranking.remove_each(&ranks);
        });
        ranks.len()
    }

    fn scores_by_position(&self, members: &[Wanted<'_>]) -> Vec<Option<f64>> {
        let mut scores = vec![None; members.len()];
        let Some(index) = self.index() else {
            if self.len() > 0 {
                members.iter().for_each(|it| scores[it.position] = self.score(it.name));
            }
            return scores;
        };
        let mut doubtful = index.candidates(members);
        if !self.has_stale_index() {
            let certain = doubtful.extract_if(.., |it| !it.is_left_out);
            certain.for_each(|it| scores[it.member.position] = Some(it.score));
        }
        self.ranking().confirm(&doubtful, |it, _| scores[it.member.position] = Some(it.score));
        scores
    }

    fn update_chunk<N: AsRef<[u8]>>(
        &mut self,
        members: &[(N, f64)],
        new_score: &mut impl FnMut(Option<f64>, f64) -> Option<f64>,
    ) {
        let wanted = by_hash(members, |(member, _)| member.as_ref());
        let old_scores = self.scores_by_position(&wanted);
        let (mut moved, mut changed) = (Vec::new(), Vec::new());
        for repetitions in wanted.chunk_by(Wanted::is_same) {
            let Wanted { name, position, .. } = repetitions[0];
            let old = old_scores[position];
            let new = repetitions
                .iter()
                .fold(None, |new: Option<f64>, it| new_score(new.or(old), members[it.position].1).or(new));
            if let Some(score) = new {
                moved.extend(old.map(|_| name));
                changed.push((name, score));
            }
        }
        self.remove_all(&moved);
        if !changed.is_empty() {
            self.insert_absent(&changed);
        }
    }

    /// The set has none of `members`, and none comes twice.
    fn insert_absent<N: AsRef<[u8]>>(&mut self, members: &[(N, f64)]) {
        let ranked = by_score(borrowed(members));
        self.edit(|large| {
            borrowed(members).for_each(|(member, _)| large.prune_member(member));
            let Large { ranking, index, .. } = large;
            if index.is_none() && ranking.table().len() + members.len() > UNINDEXED_LEN_MAX {
                *index = Some(index_of(ranking.table()));
            }
            if let Some(index) = index {
                extend_index(index, ranking.table(), members, &ranked);
            }
            let mut additions = Additions::new();
            ranking.table().find_each_name(&ranked, |it, place| {
                let score = members[it.position].1.to_be_bytes();
                additions.insert(rank_of(place), [Cell::of(it.name), Cell::of_score(&score), Cell::UNUSED]);
            });
            ranking.add(&additions);
        });
    }
}
