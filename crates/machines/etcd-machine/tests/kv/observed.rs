//! An engine that counts what is read and written, and can fail; and a store on it that keeps its log.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use etcd_machine::*;
use state_machine::Version;
use storage::{Engine, EngineError, MemEngine, MemView, Scan, Space, View, WriteBatch};
use types::{Batch, Epoch, Slot, WallTime, Wire};

use crate::harness::SESSION;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Lookups, seeks and scanned rows.
    pub reads: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

/// Is called before each write, and may fail it.
type Hook = Box<dyn FnMut(&WriteBatch) -> Result<(), EngineError> + Send>;

#[derive(Clone, Default)]
pub struct Observed {
    pub inner: MemEngine,
    pub counts: Arc<Mutex<Counts>>,
    pub before_write: Arc<Mutex<Option<Hook>>>,
}

#[derive(Clone)]
pub struct ObservedView(MemView, Arc<Mutex<Counts>>);

impl ObservedView {
    fn count(&self, bytes: usize) {
        let mut counts = self.1.lock().unwrap();
        counts.reads += 1;
        counts.read_bytes += bytes as u64;
    }
}

impl View for ObservedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get(space, key).inspect(|value| self.count(value.as_ref().map_or(0, Bytes::len)))
    }

    fn scan(&self, scan: Scan) -> Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + '_> {
        self.count(0);
        let count = |(key, value): &(Bytes, Bytes)| self.count(key.len() + value.len());
        Box::new(self.0.scan(scan).map(move |row| row.inspect(count)))
    }
}

impl Engine for Observed {
    type View = ObservedView;

    fn view(&self) -> ObservedView {
        ObservedView(self.inner.view(), self.counts.clone())
    }

    fn write(&self, batch: WriteBatch) -> Result<(), EngineError> {
        self.before_write.lock().unwrap().as_mut().map_or(Ok(()), |hook| hook(&batch))?;
        self.counts.lock().unwrap().written_bytes += batch_bytes(&batch) as u64;
        // What the engine allocates is not the store's.
        allocation_counter::opt_out(|| self.inner.write(batch.clone()).unwrap());
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.inner.persist()
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.inner.clear()
    }

    fn size_bytes(&self) -> u64 {
        self.inner.size_bytes()
    }
}

pub fn batch_bytes(batch: &WriteBatch) -> usize {
    batch.changes.iter().map(|(_, key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum()
}

pub struct Replica {
    pub engine: Observed,
    pub kv: Kv,
    pub log: Vec<(Epoch, Content)>,
    number: u64,
}

impl Replica {
    pub fn new(version: Version) -> Replica {
        let engine = Observed::default();
        let mut replica =
            Replica { kv: Kv::open(engine.clone()).unwrap(), engine, log: Vec::new(), number: 0 };
        replica.append(vec![Bytes::new()]).unwrap();
        replica.raise(version);
        replica
    }

    /// Another replica with the same state and log.
    pub fn copy(&self) -> Replica {
        let engine = Observed { inner: self.engine.inner.image(), ..Observed::default() };
        Replica { kv: Kv::open(engine.clone()).unwrap(), engine, log: self.log.clone(), number: self.number }
    }

    pub fn raise(&mut self, version: Version) {
        self.append(vec![version.to_command()]).unwrap();
    }

    /// Logs and applies one entry with these commands.
    pub fn append(&mut self, bodies: Vec<Bytes>) -> Result<ApplyOutput, EngineError> {
        let numbered = |(body, number)| types::Command { session: SESSION, number, acked_below: 1, body };
        let commands: Vec<_> = bodies.into_iter().zip(self.number..).map(numbered).collect();
        self.number += commands.len() as u64;
        let batch = Batch { wall: WallTime(1_800_000_000_000), commands };
        self.log.push((Epoch::of(1), Content::Commands(batch.to_bytes())));
        self.replay()
    }

    pub fn run(&mut self, command: Command) -> Result<Response, KvError> {
        match self.append(vec![command.to_bytes()]).unwrap().executed.remove(0).outcome {
            Outcome::Done { result, .. } => result,
            other => panic!("{other:?}"),
        }
    }

    /// Applies what the state lacks of the log.
    pub fn replay(&mut self) -> Result<ApplyOutput, EngineError> {
        let Slot(applied) = self.kv.applied().0;
        self.kv.apply(Slot(applied + 1), &self.log[applied as usize..])
    }

    pub fn reopen(&mut self) {
        self.kv = Kv::open(self.engine.clone()).unwrap();
    }

    /// Replaces the state by another replica's checkpoint.
    pub fn install_from(&mut self, other: &Replica) {
        let mut writer = other.kv.checkpoint().unwrap();
        let chunks: Vec<Bytes> =
            (0..).map_while(|index| writer.chunk(index).unwrap()).map(|(chunk, _)| chunk).collect();
        self.kv.install(other.kv.applied(), |index| chunks.get(index as usize).cloned()).unwrap();
    }

    pub fn sweep(&mut self) {
        while self.kv.is_sweep_due() {
            self.kv.sweep(1000).unwrap();
        }
    }

    /// The sizes of the values of a space's rows.
    pub fn row_sizes(&self, space: u8) -> Vec<usize> {
        use std::ops::Bound::Unbounded;
        let scan = Scan { space: Space(space), low: Unbounded, high: Unbounded, descending: false };
        self.engine.inner.view().scan(scan).map(|row| row.unwrap().1.len()).collect()
    }
}
