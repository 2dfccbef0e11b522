//! What every member knows of the archive: the cuts that are not stored yet, and how far it has come.
//!
//! So the next leader of group 0 can store the cuts of one that has crashed, and a restore to those seconds is still exact.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use api_types::backup::archive::ArchiveStatus;
use keyspaces::GroupId;
use keyspaces::history::Deletion;
use rpc::{Codec, Method};
use streams::Cut;
use timeline::{Index, time};
use tokio::sync::Notify;
use types::{NodeId, Slot};

use crate::Archive;

/// One slot of one group.
#[derive(Clone, Copy)]
struct Position {
    group: GroupId,
    slot: Slot,
}

types::wire_fields! { Position { group, slot } }

const NOTICE: Method<Notice, bool> = Method::new("archive.notice", Codec::WIRE, Codec::WIRE);

/// While the destination is away, every second cut is dropped whenever there are this many.
const CUTS_MAX: usize = 512;
/// How many deletions a member remembers the users of.
const DELETIONS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Board {
    state: Mutex<State>,
    pub(crate) has_cut: Notify,
    /// Asks for a cut before its time.
    pub(crate) wants_cut: Notify,
}

#[derive(Default)]
struct State {
    cuts: VecDeque<Cut>,
    progress: Option<Progress>,
    /// As this member has last stored it.
    status: Option<ArchiveStatus>,
    /// From the same index: when each keyspace without a log was last compared with its copy.
    checked_ms: BTreeMap<String, i64>,
    /// Newest first, each with the time at which it was announced.
    deletions: VecDeque<(i64, Deletion)>,
    drains: Vec<Weak<Drain>>,
}

/// A deletion that waits until all writes of its keyspace up to a time are stored.
pub(crate) struct Drain {
    keyspace: String,
    until_ms: i64,
}

/// What the stored index says.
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
struct Notice {
    cut: Option<Cut>,
    progress: Option<Progress>,
}

types::wire_fields! {
    Progress { start_ms, end_ms, proved_ms, is_disproved, lacking, gap_ms, archived }
    Notice { cut, progress }
}

impl Board {
    pub(crate) fn cut_after(&self, time_ms: i64) -> Option<Cut> {
        self.state().cuts.iter().find(|cut| cut.time_ms > time_ms).cloned()
    }

    pub(crate) fn progress(&self) -> Option<Progress> {
        self.state().progress.clone()
    }

    pub(crate) fn status(&self) -> Option<ArchiveStatus> {
        self.state().status.clone()
    }

    /// `index` is in the destination.
    pub(crate) fn stored(&self, index: &Index, location: String) {
        let progress = Progress {
            start_ms: index.start_ms,
            end_ms: index.end_ms,
            proved_ms: index.verification.proved_ms,
            is_disproved: index.verification.has_failed,
            lacking: index
                .gaps
                .iter()
                .filter(|gap| gap.to_ms.is_none())
                .filter_map(|gap| gap.keyspace.clone())
                .collect(),
            gap_ms: index.gaps.iter().filter_map(|gap| gap.to_ms).max(),
            archived: index
                .live_streams()
                .map(|(group, it)| Position { group: GroupId(group), slot: Slot(it.slot) })
                .collect(),
        };
        let mut state = self.state();
        (state.progress, state.status) = (Some(progress), Some(index.status(location)));
        let copied = index.copied.values().filter(|it| it.ended_ms.is_none());
        state.checked_ms = copied.map(|it| (it.keyspace.clone(), it.checked_ms.unwrap_or(0))).collect();
    }

    pub(crate) fn note_deletion(&self, deletion: Deletion) {
        let mut state = self.state();
        state.deletions.truncate(DELETIONS_MAX - 1);
        state.deletions.push_front((time::now_ms(), deletion));
    }

    /// Who has deleted a keyspace that the cut at `time_ms` lacks.
    pub(crate) fn deleter(&self, keyspace: &str, time_ms: i64) -> Option<String> {
        let state = self.state();
        state
            .deletions
            .iter()
            .find(|(noted_ms, it)| it.keyspace == keyspace && *noted_ms <= time_ms)?
            .1
            .user
            .clone()
    }

    /// The shipper hurries for as long as the result is kept.
    pub(crate) fn begin_drain(&self, keyspace: String) -> Arc<Drain> {
        // A cut that is under way may be given the time right after the latest.
        let drain = Arc::new(Drain { keyspace, until_ms: (time::now_ms() + 1).max(self.latest_ms() + 2) });
        let mut state = self.state();
        state.drains.retain(|drain| drain.strong_count() > 0);
        state.drains.push(Arc::downgrade(&drain));
        drain
    }

    /// The latest time that a deletion waits for: of one keyspace, or of any.
    pub(crate) fn awaited_ms(&self, keyspace: Option<&str>) -> Option<i64> {
        let state = self.state();
        let drains = state.drains.iter().filter_map(Weak::upgrade);
        drains.filter(|it| keyspace.is_none_or(|name| name == it.keyspace)).map(|it| it.until_ms).max()
    }

    /// `None` until its time is stored. Then it says whether the keyspace is without a gap.
    pub(crate) fn drained(&self, Drain { keyspace, until_ms }: &Drain) -> Option<bool> {
        let state = self.state();
        let progress = state.progress.as_ref().filter(|progress| progress.end_ms >= *until_ms)?;
        // A moment has only the copies that were complete by then.
        let is_copied = |checked_ms: &i64| (*until_ms..=progress.end_ms).contains(checked_ms);
        state.checked_ms.get(keyspace).is_none_or(is_copied).then(|| !progress.lacking.contains(keyspace))
    }

    fn latest_ms(&self) -> i64 {
        let State { cuts, progress, .. } = &*self.state();
        cuts.back().map(|cut| cut.time_ms).max(progress.as_ref().map(|progress| progress.end_ms)).unwrap_or(0)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Archive {
    pub(crate) fn serve_board(self: &Arc<Self>) {
        let archive = self.clone();
        self.cluster.serve(&NOTICE, move |_, notice| {
            archive.hear(notice);
            async { Some(true) }
        });
    }

    /// Tells every member of the progress, and of a new cut. It waits for none.
    pub(crate) fn announce(&self, cut: Option<Cut>) {
        // A clock that was ahead must not stop the archive until real time has caught up.
        let cut = cut.map(|cut| Cut { time_ms: cut.time_ms.max(self.board.latest_ms() + 1), ..cut });
        let (notice, host) = (Notice { cut, progress: self.board.progress() }, self.cluster.host());
        for member in
            host.members().iter().map(|member| member.id).filter(|id| *id != NodeId(host.member_id()))
        {
            let (cluster, notice, timeout) = (self.cluster.clone(), notice.clone(), self.cut_period());
            host.spawn(async move { _ = cluster.call(member, &NOTICE, &notice, timeout).await });
        }
        self.hear(notice);
    }

    fn hear(&self, Notice { cut, progress }: Notice) {
        for Position { group, slot } in progress.iter().flat_map(|progress| &progress.archived) {
            if let Some(group) = self.cluster.keyspaces().group(*group) {
                group.node.set_archived(*slot);
            }
        }
        let mut state = self.board.state();
        let State { cuts, progress: known, .. } = &mut *state;
        // Equal catalogs then share their memory.
        let cut = cut.map(|cut| match cuts.back() {
            Some(last) if last.catalog == cut.catalog => Cut { catalog: last.catalog.clone(), ..cut },
            _ => cut,
        });
        cuts.extend(cut.filter(|cut| cuts.back().is_none_or(|last| last.time_ms < cut.time_ms)));
        if let Some(progress) =
            progress.filter(|new| known.as_ref().is_none_or(|old| old.end_ms <= new.end_ms))
        {
            cuts.retain(|cut| cut.time_ms > progress.end_ms);
            *known = Some(progress);
        }
        if cuts.len() > CUTS_MAX {
            *cuts = cuts.drain(..).step_by(2).collect();
        }
        self.board.has_cut.notify_one();
    }
}
