//! A small machine in memory, for tests: a list to which commands append.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use state_machine::{
    EntryContext, Fatal, Header, InstallError, LeaderTimers, Record, RecordIter, Records, Snapshot, Space,
    StateMachine,
};
use types::{Now, Time, Wire};

use crate::{Binding, Config, Extent, MachineHandle, Node, Source, StartError};

/// Appends an item; the reply is the new length.
pub(crate) type Append = Bytes;

/// While this is the last item, the leader's timer appends [`RING`].
pub(crate) const WAKE: &[u8] = b"wake";
pub(crate) const RING: &[u8] = b"ring";

const ITEMS: Space = Space(1);
const TIMER_DELAY: Duration = Duration::from_millis(200);

pub(crate) type ToyNode = (Node, MachineHandle<Toy>);

pub(crate) fn start(config: &Config) -> Result<ToyNode, StartError> {
    Node::start(config, ToyBinding::default())
}

#[derive(Default)]
pub(crate) struct Toy {
    items: Vec<Bytes>,
    committed: Arc<Mutex<Vec<Bytes>>>,
}

impl Toy {
    pub(crate) fn with(items: Vec<Bytes>) -> Toy {
        Toy { items, ..Toy::default() }
    }
}

impl StateMachine for Toy {
    type Command = Append;
    type Reply = usize;
    type Changes = ();
    type Reader = Arc<Mutex<Vec<Bytes>>>;
    type Snapshot = ToySnapshot;

    fn apply(
        &mut self,
        _: &EntryContext,
        commands: Vec<Option<Append>>,
        replies: &mut Vec<usize>,
    ) -> Result<(), Fatal> {
        for command in commands {
            self.items.extend(command);
            replies.push(self.items.len());
        }
        Ok(())
    }

    fn commit(&mut self, _: &Header) -> Result<(), Fatal> {
        self.committed.lock().unwrap().clone_from(&self.items);
        Ok(())
    }

    fn reader(&self) -> Self::Reader {
        self.committed.clone()
    }

    fn snapshot(&self, header: &Header) -> Result<ToySnapshot, Fatal> {
        let record = |(value, index): (&Bytes, u64)| Record {
            space: ITEMS,
            key: Bytes::copy_from_slice(&index.to_be_bytes()),
            value: value.clone(),
        };
        Ok(ToySnapshot(
            [header.to_record()].into_iter().chain(self.items.iter().zip(0..).map(record)).collect(),
        ))
    }

    fn restore(&mut self, records: &mut Records<'_>) -> Result<Header, InstallError> {
        let mut all = Vec::new();
        while let Some(chunk) = records.next_chunk()? {
            all.extend(chunk);
        }
        let header = Header::from_record(&all.remove(0))?;
        self.items = all.into_iter().map(|record| record.value).collect();
        self.commit(&header)?;
        Ok(header)
    }

    fn is_readable(record: &Record) -> bool {
        record.space == ITEMS
    }
}

pub(crate) struct ToySnapshot(Vec<Record>);

impl Snapshot for ToySnapshot {
    fn records(&self, after: Option<(Space, Bytes)>) -> Result<RecordIter<'_>, Fatal> {
        let is_above = move |record: &&Record| Some((record.space, record.key.clone())) > after;
        Ok(Box::new(self.0.iter().filter(is_above).cloned().map(Ok)))
    }
}

#[derive(Default)]
struct ToyTimer {
    deadline: Option<Time>,
}

impl LeaderTimers<Toy> for ToyTimer {
    fn lead(&mut self, now: Now, machine: &Toy) -> Result<(), Fatal> {
        self.observe(now, machine, &());
        Ok(())
    }

    fn follow(&mut self) {
        self.deadline = None;
    }

    fn observe(&mut self, now: Now, machine: &Toy, (): &()) {
        self.deadline = machine.items.last().filter(|last| **last == WAKE).map(|_| now.mono + TIMER_DELAY);
    }

    fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn fire(&mut self, now: Now, _: &Toy) -> Option<Append> {
        self.deadline = Some(now.mono + TIMER_DELAY);
        Some(RING.into())
    }

    fn answer(&mut self, _: Now, question: Bytes) -> Option<Bytes> {
        Some((question.len() as u64).to_bytes())
    }
}

#[derive(Default)]
pub(crate) struct ToyBinding {
    /// Items that no entry has appended.
    pub(crate) initial: Vec<Bytes>,
}

impl Binding for ToyBinding {
    type Machine = Toy;

    fn source(&self) -> Source<Toy> {
        Source::Memory(Toy::with(self.initial.clone()))
    }

    fn timers(&self) -> Box<dyn LeaderTimers<Toy>> {
        Box::new(ToyTimer::default())
    }

    fn extent(machine: &Toy) -> Option<Extent> {
        let size_bytes = machine.items.iter().map(|item| item.len() as u64).sum();
        Some(Extent { size_bytes, changes: machine.items.len() as u64 })
    }

    fn cost(_: &Append) -> Option<usize> {
        Some(1)
    }
}
