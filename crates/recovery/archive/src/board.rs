//! What every member knows of the archive: the cuts that are not stored yet, and how far it has come.
//!
//! So the next leader of group 0 can store the cuts of one that has crashed, and a restore to those seconds is still exact.
//!
//! On the board, a cut's `time_ms` is its id: it follows the wall clock, but never goes back.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keyspaces::GroupId;
use keyspaces::history::Deletion;
use recovery_core::archive::Index;
use replica_reader::Cut;
use rpc::{Codec, Method};
use sim_hooks::{knob, reached};
use timeline::time;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use types::Slot;
use types::sync::lock;

use crate::Archive;

const NOTICE: Method<FullNotice, bool> = Method::new("archive.notice-with-clock", Codec::WIRE, Codec::WIRE);

knob! {
    /// While the destination is away, every second cut is dropped whenever there are this many.
    const CUTS_MAX: usize = 512, simulated: 32..=64;
}
/// How many deletions a member remembers the users of.
const DELETIONS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Board {
    state: Mutex<State>,
    /// There is a new cut, or a new request for a drain.
    pub(crate) has_news: Notify,
    /// Asks for a cut before its time.
    pub(crate) wants_cut: Notify,
}

#[derive(Default)]
struct State {
    cuts: VecDeque<Heard>,
    /// No cut that this member takes gets an id up to this.
    last_id: i64,
    progress: Option<Progress>,
    /// The id of the last cut that `progress` has.
    stored_id: i64,
    /// When this member heard of that cut.
    stored_at: Option<Instant>,
    /// [`Heard::follows`] of the next cut.
    last_heard_id: Option<i64>,
    /// Newest first.
    deletions: VecDeque<Deletion>,
    /// By keyspace, who waits for its last writes to be stored.
    drains: BTreeMap<String, Drain>,
}

/// A cut that is not stored yet.
#[derive(Clone)]
pub(crate) struct Heard {
    pub(crate) cut: Cut,
    /// See [`recovery_core::archive::Cut::follows`].
    pub(crate) follows: Option<i64>,
    pub(crate) wall_ms: i64,
    /// Only if this member has taken it.
    pub(crate) taken: Option<Taken>,
    pub(crate) at: Instant,
}

/// When this member began to take a cut.
#[derive(Clone, Copy)]
pub(crate) struct Taken {
    pub(crate) epoch: u64,
    pub(crate) began: Instant,
}

#[derive(Default)]
struct Drain {
    /// Whether the writer knows of the last request.
    is_begun: bool,
    waiting: Vec<oneshot::Sender<bool>>,
}

/// What the stored index says. Its times are those of the wall clock.
#[derive(Clone, Default)]
pub(crate) struct Progress {
    pub(crate) start_ms: Option<i64>,
    pub(crate) end_ms: i64,
    pub(crate) proved_ms: Option<i64>,
    pub(crate) is_disproved: bool,
    /// The keyspaces with a gap that lasts.
    pub(crate) lacking: Vec<String>,
    /// When the last gap ended.
    pub(crate) gap_ms: Option<i64>,
    archived: Vec<Position>,
}

#[derive(Clone)]
struct Position {
    group: GroupId,
    slot: Slot,
}

#[derive(Clone)]
struct Notice {
    cut: Option<Cut>,
    progress: Option<Progress>,
}

#[derive(Clone)]
struct FullNotice {
    notice: Notice,
    /// The wall clock at its cut.
    wall_ms: i64,
    /// The id of the last cut in its progress.
    stored_id: i64,
}

types::wire_fields! {
    Progress { start_ms, end_ms, proved_ms, is_disproved, lacking, gap_ms, archived }
    Position { group, slot }
    Notice { cut, progress }
    FullNotice { notice, wall_ms, stored_id }
}

impl Board {
    pub(crate) fn cuts_after(&self, id: i64) -> Vec<Heard> {
        lock(&self.state).cuts.iter().filter(|heard| heard.cut.time_ms > id).cloned().collect()
    }

    /// The timeline has cuts up to this id.
    pub(crate) fn continue_after(&self, id: i64) {
        let mut state = lock(&self.state);
        state.last_id = state.last_id.max(id);
        state.drains.values_mut().for_each(|drain| drain.is_begun = false);
    }

    pub(crate) fn progress(&self) -> Option<Progress> {
        lock(&self.state).progress.clone()
    }

    /// Whether a writer of this cluster has stored anything while this process was running.
    pub(crate) fn has_met_writer(&self) -> bool {
        lock(&self.state).progress.is_some()
    }

    /// When this member heard of the newest cut that can be restored.
    pub(crate) fn stored_at(&self) -> Option<Instant> {
        lock(&self.state).stored_at
    }

    /// `index` is in the destination.
    pub(crate) fn stored(&self, index: &Index) {
        let wall = |time_ms| index.wall_ms(time_ms);
        let position = |(group, stream): (u64, &recovery_core::archive::index::Stream)| Position {
            group: GroupId(group),
            slot: Slot(stream.slot),
        };
        let progress = Progress {
            start_ms: index.start_ms.map(wall),
            end_ms: wall(index.end_ms),
            proved_ms: index.verification.proved_ms.map(wall),
            is_disproved: index.verification.has_failed,
            lacking: index.lacking().map(str::to_owned).collect(),
            gap_ms: index.gaps.iter().filter_map(|gap| gap.to_ms).max().map(wall),
            archived: index.live_streams().map(position).collect(),
        };
        lock(&self.state).set_progress(
            progress,
            index.last_cut_id.unwrap_or(index.end_ms),
            Instant::now(),
            time::now_ms(),
        );
    }

    pub(crate) fn note_deletion(&self, deletion: Deletion) {
        let mut state = lock(&self.state);
        state.deletions.truncate(DELETIONS_MAX - 1);
        state.deletions.push_front(deletion);
    }

    /// By keyspace, the user who was last seen to delete it.
    pub(crate) fn deleters(&self) -> BTreeMap<String, String> {
        let state = lock(&self.state);
        let last: BTreeMap<_, _> = state.deletions.iter().rev().map(|it| (&it.keyspace, &it.user)).collect();
        last.into_iter().filter_map(|(keyspace, user)| Some((keyspace.clone(), user.clone()?))).collect()
    }

    /// The answer says whether the keyspace is stored without a gap.
    pub(crate) fn request_drain(&self, keyspace: String) -> oneshot::Receiver<bool> {
        let (sender, answer) = oneshot::channel();
        let drains = &mut lock(&self.state).drains;
        drains.retain(|_, drain| drain.waiting.iter().any(|waiting| !waiting.is_closed()));
        let drain = drains.entry(keyspace).or_default();
        drain.is_begun = false;
        drain.waiting.push(sender);
        self.has_news.notify_one();
        answer
    }

    /// The keyspaces whose drain the writer has not been told of.
    pub(crate) fn begin_drains(&self) -> Vec<String> {
        let drains = &mut lock(&self.state).drains;
        let new = drains
            .iter_mut()
            .filter_map(|(name, it)| (!std::mem::replace(&mut it.is_begun, true)).then(|| name.clone()));
        new.collect()
    }

    pub(crate) fn finish_drain(&self, keyspace: &str, is_whole: bool) {
        let drains = &mut lock(&self.state).drains;
        if drains.get(keyspace).is_some_and(|drain| drain.is_begun) {
            drains
                .remove(keyspace)
                .into_iter()
                .flat_map(|drain| drain.waiting)
                .for_each(|it| _ = it.send(is_whole));
        }
    }
}

impl State {
    fn add_cut(&mut self, mut heard: Heard) {
        heard.follows = self.last_heard_id.replace(heard.cut.time_ms);
        // A leader that has just started may count from a lower id.
        self.cuts.retain(|earlier| earlier.cut.time_ms < heard.cut.time_ms);
        // Equal catalogs then share their memory.
        if let Some(last) = self.cuts.back().filter(|last| last.cut.catalog == heard.cut.catalog) {
            heard.cut.catalog = last.cut.catalog.clone();
        }
        if self.cuts.len() >= CUTS_MAX.get() {
            reached!("cuts are thinned while the destination is away");
            self.cuts = self.cuts.drain(..).step_by(2).collect();
        }
        self.last_id = self.last_id.max(heard.cut.time_ms);
        self.cuts.push_back(heard);
    }

    fn set_progress(&mut self, progress: Progress, stored_id: i64, now: Instant, now_ms: i64) {
        if progress.start_ms.is_some() && stored_id != self.stored_id {
            let stored = self.cuts.iter().rfind(|heard| heard.cut.time_ms <= stored_id);
            // Without the cut, this member has missed it, or a notice has come out of order.
            let is_later = stored_id > self.stored_id;
            let age = Duration::from_millis(now_ms.saturating_sub(progress.end_ms).max(0).cast_unsigned());
            let by_wall_clock = now.checked_sub(age).filter(|_| is_later);
            self.stored_at = stored.map(|heard| heard.at).or(by_wall_clock).max(self.stored_at);
            self.stored_id = stored_id;
            self.cuts.retain(|heard| heard.cut.time_ms > stored_id);
            // A link that passes over a stored cut shows that this member has missed that cut.
            let link = self.cuts.front_mut().map_or(&mut self.last_heard_id, |first| &mut first.follows);
            link.take_if(|id| *id < stored_id);
        }
        self.last_id = self.last_id.max(stored_id);
        self.progress = Some(progress);
    }
}

impl Archive {
    pub(crate) fn serve_board(self: &Arc<Self>) {
        let archive = self.clone();
        self.cluster.serve(&NOTICE, move |_, notice| {
            archive.hear(notice, None);
            async { Ok(true) }
        });
    }

    /// Tells every member of the progress, and of a new cut. It waits for none.
    pub(crate) fn announce(&self, cut: Option<Cut>, taken: Taken) {
        let full = {
            let state = lock(&self.board.state);
            let wall_ms = cut.as_ref().map_or(0, |cut| cut.time_ms);
            let cut = cut.map(|cut| Cut { time_ms: wall_ms.max(state.last_id + 1), ..cut });
            FullNotice {
                notice: Notice { cut, progress: state.progress.clone() },
                wall_ms,
                stored_id: state.stored_id,
            }
        };
        let (host, timeout) = (self.cluster.host(), self.settings().cut_period());
        for member in host.members().iter().map(|member| member.id).filter(|id| *id != self.cluster.me()) {
            let (cluster, full) = (self.cluster.clone(), full.clone());
            // A member that misses one learns the progress from the next.
            host.spawn(async move {
                cluster.call(member, &NOTICE, &full, timeout).await.ok();
            });
        }
        self.hear(full, Some(taken));
    }

    fn hear(
        &self,
        FullNotice { notice: Notice { cut, progress }, wall_ms, stored_id }: FullNotice,
        taken: Option<Taken>,
    ) {
        // A late notice of an earlier leader must not displace this leader's cuts, or its progress.
        if taken.is_none() && self.leads() {
            return;
        }
        for Position { group, slot } in progress.iter().flat_map(|progress| &progress.archived) {
            if let Some(group) = self.cluster.keyspaces().group(*group) {
                group.node.set_archived(*slot);
            }
        }
        let (mut state, at) = (lock(&self.board.state), Instant::now());
        if let Some(progress) = progress.filter(|_| taken.is_none()) {
            state.set_progress(progress, stored_id, at, time::now_ms());
        }
        if let Some(cut) = cut {
            state.add_cut(Heard { cut, follows: None, wall_ms, taken, at });
        }
        self.board.has_news.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use keyspaces::Catalog;

    use super::*;

    #[test]
    fn a_restarted_member_counts_the_lag_from_the_time_of_the_stored_cut() {
        let (start, mut state) = (Instant::now(), State::default());
        let progress = Progress { start_ms: Some(0), end_ms: 1000, ..Progress::default() };
        state.set_progress(progress, 1000, start + Duration::from_secs(600), 601_000);
        assert_eq!(state.stored_at, Some(start));
    }

    #[test]
    fn the_lag_is_the_time_since_the_newest_stored_cut_was_heard_of() {
        let (start, mut state) = (Instant::now(), State::default());
        let at = |second| start + Duration::from_secs(second);
        // The wall clock, and so the ids, jump two hours ahead.
        for (second, id) in [(1, 1000), (2, 7_202_000), (3, 7_202_001)] {
            let cut = Cut { time_ms: id, catalog: Catalog::default(), points: Vec::new() };
            state.add_cut(Heard { cut, follows: None, wall_ms: 0, taken: None, at: at(second) });
        }
        let mut stored = |id, start_ms| {
            state.set_progress(Progress { start_ms, ..Progress::default() }, id, at(9), 0);
            (state.stored_at, state.cuts.len())
        };
        assert_eq!(stored(1000, None), (None, 3), "a timeline without a moment has stored nothing");
        assert_eq!(stored(7_202_000, Some(0)), (Some(at(2)), 1));
        assert_eq!(stored(1000, Some(0)), (Some(at(2)), 1), "a notice that comes late");
    }

    #[test]
    fn a_cut_follows_only_a_cut_that_this_member_has_heard() {
        let now = Instant::now();
        let mut state = State::default();
        let hear = |state: &mut State, id| {
            let cut = Cut { time_ms: id, catalog: Catalog::default(), points: Vec::new() };
            state.add_cut(Heard { cut, follows: None, wall_ms: 0, taken: None, at: now });
        };
        let store = |state: &mut State, id| {
            state.set_progress(Progress { start_ms: Some(0), ..Progress::default() }, id, now, 0);
        };
        let links = |state: &State| Vec::from_iter(state.cuts.iter().map(|heard| heard.follows));

        store(&mut state, 1);
        [2, 3, 5].into_iter().for_each(|id| hear(&mut state, id));
        assert_eq!(links(&state), [None, Some(2), Some(3)]);
        store(&mut state, 2);
        assert_eq!(links(&state), [Some(2), Some(3)]);
        store(&mut state, 4);
        assert_eq!(links(&state), [None], "it has missed cut 4");
        store(&mut state, 6);
        hear(&mut state, 7);
        assert_eq!(links(&state), [None], "and cut 6");
    }
}
