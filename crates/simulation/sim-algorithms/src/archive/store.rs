//! The object store, and the empty directory that a member without the mount sees in its place.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use event_schema::Details;
use recovery_core::archive::index::Merge;
use recovery_core::archive::{
    Block, BlockAt, Bugs, Damaged, FileName, Files, Header, Holding, Holdings, Index, Inspection, Piece,
    Route, Segment, read_heads,
};
use types::Rng;

use super::cluster::{apply, decode};

/// The size of every file.
pub(super) const FILE_BYTES: u64 = 8;

pub(super) struct Store {
    pub latency: Duration,
    /// One in so many first attempts of an upload gets no answer; 0 for none.
    pub hangs_one_in: u64,
    /// Whether it refuses to overwrite and to delete.
    pub is_locked: bool,
    pub share: Destination,
    pub mount_point: Destination,
}

#[derive(Default)]
pub(super) struct Destination {
    pub marker: Option<String>,
    pub marker_renewals: u64,
    pub timelines: BTreeMap<String, Timeline>,
}

#[derive(Default)]
pub(super) struct Timeline {
    pub files: BTreeMap<FileName, Object>,
}

#[derive(Clone)]
pub(crate) enum Object {
    Index(Arc<Index>),
    /// A merged file has no copy of the index.
    Log(Arc<Segment>, Option<Arc<Index>>),
    /// A group's state.
    Base(u64),
    Damaged,
}

#[derive(Clone)]
pub(crate) struct Request {
    pub(super) is_mounted: bool,
    pub(super) timeline: String,
    pub(super) operation: Operation,
}

#[derive(Clone)]
pub(super) enum Operation {
    Survey,
    Inspect,
    /// Creates the timeline with its first file, and the destination's marker unless there is one.
    Begin(FileName, Object),
    Put {
        file: FileName,
        object: Object,
        is_first_attempt: bool,
    },
    Merge(Merge),
    Delete(Vec<FileName>),
    Mark,
}

#[derive(Clone)]
pub(crate) enum Reply {
    Survey(Holdings),
    Inspection(Inspection),
    /// With the destination's id.
    Begun(String),
    Done,
    Refused,
    Locked,
}

impl Request {
    pub(super) fn details(&self) -> Details {
        let details = |name: &'static str| Details::named(name).field("timeline", self.timeline.clone());
        match &self.operation {
            Operation::Survey => Details::named("Survey"),
            Operation::Inspect => details("Inspect"),
            Operation::Begin(..) => details("Begin"),
            Operation::Put { file, .. } => details("Put").field("file", file.to_string()),
            Operation::Merge(merge) => details("Merge").field("file", merge.into.piece.file().to_string()),
            Operation::Delete(_) => details("Delete"),
            Operation::Mark => details("Mark"),
        }
    }
}

impl Store {
    pub fn new(latency: Duration) -> Store {
        Store {
            latency,
            hangs_one_in: 0,
            is_locked: false,
            share: Destination::default(),
            mount_point: Destination::default(),
        }
    }

    pub fn hangs(&self, request: &Request, rng: &mut Rng) -> bool {
        matches!(request.operation, Operation::Put { is_first_attempt: true, .. })
            && self.hangs_one_in > 0
            && rng.below(self.hangs_one_in) == 0
    }

    pub fn serve(&mut self, Request { is_mounted, timeline, operation }: Request, bugs: Bugs) -> Reply {
        let destination = if is_mounted { &mut self.share } else { &mut self.mount_point };
        match (operation, destination.timelines.get_mut(&timeline)) {
            (Operation::Survey, _) => Reply::Survey(destination.survey(bugs)),
            (Operation::Inspect, found) => {
                let inspection = found.map(|found| found.inspect(bugs)).unwrap_or_default();
                Reply::Inspection(Inspection { destination: destination.marker.clone(), ..inspection })
            }
            (Operation::Begin(file, object), _) => {
                destination
                    .timelines
                    .entry(timeline.clone())
                    .or_default()
                    .files
                    .entry(file)
                    .or_insert(object);
                Reply::Begun(destination.marker.get_or_insert(timeline).clone())
            }
            (_, None) => Reply::Refused,
            (Operation::Delete(_) | Operation::Mark, _) if self.is_locked => Reply::Locked,
            (Operation::Put { file: file @ FileName::Index(_), .. }, Some(found))
                if self.is_locked && found.files.contains_key(&file) =>
            {
                Reply::Locked
            }
            (Operation::Mark, _) => {
                destination.marker_renewals += 1;
                Reply::Done
            }
            (Operation::Put { file, object, .. }, Some(found)) => {
                found.files.insert(file, object);
                Reply::Done
            }
            (Operation::Merge(merge), Some(found)) => {
                found.merge(&merge).map_or(Reply::Refused, |()| Reply::Done)
            }
            (Operation::Delete(files), Some(found)) => {
                found.files.retain(|file, _| !files.contains(file));
                Reply::Done
            }
        }
    }
}

impl Destination {
    /// Timelines are named in the order in which they were begun.
    pub fn survey(&self, bugs: Bugs) -> Holdings {
        let timelines = self.timelines.iter().zip(0..);
        let holdings = timelines
            .flat_map(|((name, it), begun_ms)| Holding::of_timeline(name, begun_ms, it.inspect(bugs).heads));
        Holdings::new(holdings.collect())
    }
}

impl Timeline {
    pub fn inspect(&self, bugs: Bugs) -> Inspection {
        self.inspect_only(&|_| true, bugs)
    }

    /// As if it had only the wanted files.
    pub fn inspect_only(&self, is_wanted: &dyn Fn(&FileName) -> bool, bugs: Bugs) -> Inspection {
        let listing =
            self.files.keys().filter(|file| is_wanted(file)).map(|file| (file.clone(), FILE_BYTES)).collect();
        let Ok(heads) = read_heads::<Infallible>(&listing, bugs, |file| match self.files.get(file) {
            Some(Object::Index(index) | Object::Log(_, Some(index))) => Ok(Some((**index).clone())),
            _ => Ok(None),
        });
        Inspection { destination: None, listing, heads }
    }

    fn merge(&mut self, Merge { sources, into }: &Merge) -> Option<()> {
        let mut merged = Segment::default();
        for piece in sources {
            merged.merge(self.segment(piece)?.clone());
        }
        self.files.insert(into.piece.file(), Object::Log(merged.into(), None));
        Some(())
    }

    pub fn segment(&self, piece: &Piece) -> Option<&Segment> {
        if let Some(Object::Log(segment, _)) = self.files.get(&piece.file()) { Some(segment) } else { None }
    }

    /// The state at the end of a route.
    pub fn replay(&self, Route { place, base, blocks }: &Route) -> Result<u64, Damaged> {
        let file = base.file.as_ref().map(|file| FileName::Base(file.name.clone()));
        let mut state = match file.map(|file| (self.files.get(&file), file)) {
            None => 0,
            Some((Some(Object::Base(state)), _)) => *state,
            Some((_, file)) => return Err(Damaged::File(file)),
        };
        let mut applied = base.slot;
        for BlockAt { piece, number, .. } in blocks {
            let (first, records) =
                &self.segment(piece).ok_or_else(|| Damaged::Block(piece.clone(), *number))?.blocks[*number];
            for (slot, record) in (first.slot..=place.slot).zip(records) {
                if slot > applied {
                    state = apply(state, decode(record));
                    applied = slot;
                }
            }
        }
        Ok(state)
    }
}

impl Files for &Timeline {
    type Error = Infallible;

    fn header(&mut self, piece: &Piece) -> Result<Option<Arc<Header>>, Infallible> {
        Ok(self.segment(piece).map(|segment| segment.header(std::iter::repeat(0)).into()))
    }

    fn blocks(&mut self, pieces: &[Piece]) -> Result<Vec<Option<Vec<Block>>>, Infallible> {
        Ok(pieces
            .iter()
            .map(|piece| Some(self.segment(piece)?.header(std::iter::repeat(0)).blocks))
            .collect())
    }

    fn check(&mut self, route: &Route) -> Result<Result<(), Damaged>, Infallible> {
        Ok(self.replay(route).map(drop))
    }
}
