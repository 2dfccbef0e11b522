//! A node's records in the real log on a simulated disk, and the messages that wait for them.

use std::time::Duration;

use atomic_commit::{BranchRecord, Record};
use event_schema::{Details, Kind, OpId};
use protocol::{GateQueue, WriteSeq};
use sim_kernel::random::{self, Purpose, millis_between};
use sim_kernel::schedule::CrashPoint;
use storage::{Identity, Log, LogOp, LogOptions, SimDisk};
use types::{NodeId, Wire};

use super::{Env, Message, Timer, TransactionId};
use crate::environment::{Crashed, Step};

/// Small, so that runs also create segments.
const SEGMENT_BYTES: u64 = 64 << 10;
/// A failed disk operation is a crash of this length.
const DISK_FAILURE: Crashed = Crashed { down_for: Duration::from_millis(50) };

#[derive(Clone, Copy, Debug)]
pub(super) enum Entry {
    Branch(TransactionId, BranchRecord),
    Coordinator(TransactionId, Record),
}

/// What one sync made durable.
pub(super) struct Synced {
    pub entries: Vec<Entry>,
    pub released: Vec<(NodeId, Message)>,
}

pub(super) struct Journal {
    node: NodeId,
    disk: SimDisk,
    /// Every entry that was ever appended. The cores prescribe no format, so a log record is a position in this list.
    appended: Vec<Entry>,
    /// `None` while the node is down.
    open: Option<OpenJournal>,
}

struct OpenJournal {
    log: Log<SimDisk>,
    unsynced: Vec<Entry>,
    last_write: WriteSeq,
    held: GateQueue<(NodeId, Message)>,
}

impl Journal {
    pub fn new(seed: u64, node: NodeId) -> Journal {
        Journal { node, disk: sim_kernel::disk::new_disk(seed, node), appended: Vec::new(), open: None }
    }

    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Recovers the log and returns its entries.
    pub fn open(&mut self, env: &mut Env) -> Result<Vec<Entry>, Crashed> {
        let identity = Identity { cluster: 1, node: self.node, protocol: 0 };
        let options = LogOptions::with_segment_bytes(SEGMENT_BYTES);
        let (log, recovery) =
            Log::open(self.disk.clone(), identity, options).map_err(|error| self.fail(env, &error))?;
        self.open = Some(OpenJournal {
            log,
            unsynced: Vec::new(),
            last_write: WriteSeq::NONE,
            held: GateQueue::default(),
        });
        let entries = recovery.records.into_iter().map(|record| {
            let bytes = record.ok().expect("no fault of this scenario damages a durable record");
            self.appended[u64::from_bytes(bytes).expect("a record is a position") as usize]
        });
        Ok(entries.collect())
    }

    /// Cuts the power.
    pub fn crash(&mut self, env: &Env) {
        self.open = None;
        self.disk.crash(&mut random::rng(
            env.seed,
            Purpose::Disk,
            [self.node.0, env.machine(self.node).boots, 0],
        ));
    }

    /// Writes an entry, and starts a sync unless one is under way.
    pub fn append(&mut self, env: &mut Env, entry: Entry) -> Step {
        env.reach(self.node, CrashPoint::Write)?;
        env.record(self.node, Kind::DiskWrite, || entry.details());
        let position = (self.appended.len() as u64).to_bytes();
        self.appended.push(entry);
        let open = self.running();
        open.last_write = open.last_write.next();
        open.unsynced.push(entry);
        let starts_sync = open.unsynced.len() == 1;
        open.log
            .append(&[LogOp::Put(open.log.last().next(), position.into())])
            .map_err(|error| self.fail(env, &error))?;
        if starts_sync {
            env.set_timer(self.node, env.now() + write_latency(env, self.node), Timer::Sync);
        }
        Ok(())
    }

    /// Sends a message as soon as all that was appended is durable.
    pub fn send_when_durable(&mut self, env: &mut Env, to: NodeId, message: Message) {
        let open = self.running();
        if let Some((to, message)) = open.held.admit(open.last_write, (to, message)) {
            env.send(self.node, to, message);
        }
    }

    pub fn sync(&mut self, env: &mut Env) -> Result<Synced, Crashed> {
        env.reach(self.node, CrashPoint::Sync)?;
        self.running().log.sync().map_err(|error| self.fail(env, &error))?;
        env.statistics.increase("syncs", 1);
        env.cause = env.record(self.node, Kind::DiskDone, Details::none);
        let open = self.running();
        Ok(Synced {
            entries: std::mem::take(&mut open.unsynced),
            released: open.held.open(open.last_write).collect(),
        })
    }

    fn running(&mut self) -> &mut OpenJournal {
        self.open.as_mut().expect("only a running node takes steps")
    }

    fn fail(&self, env: &mut Env, error: &dyn std::error::Error) -> Crashed {
        env.record(self.node, Kind::DiskFault, || Details::named(error.to_string()));
        DISK_FAILURE
    }
}

impl Entry {
    pub fn details(self) -> Details {
        let (transaction, details) = match self {
            Entry::Branch(transaction, BranchRecord::Prepared { promised, accepted }) => {
                let accepted = accepted.map(|proposal| format!("{:?}", proposal.outcome));
                (
                    transaction,
                    Details::named("Prepared").field("round", promised.round).field("accepted", accepted),
                )
            }
            Entry::Branch(transaction, record) => (transaction, Details::named(format!("{record:?}"))),
            Entry::Coordinator(transaction, record) => (transaction, Details::named(format!("{record:?}"))),
        };
        details.op(OpId(transaction as u64))
    }
}

/// How long a write that `node` starts now takes to become durable.
pub(super) fn write_latency(env: &Env, node: NodeId) -> Duration {
    let mut rng = random::rng(env.seed, Purpose::Latency, [node.0, env.now().0, 0]);
    millis_between(&mut rng, 1, 15) + env.machine(node).sync_delay
}
