//! Checkpoints of the state machine: making it durable, sending it to a peer, taking one from a peer.
//!
//! ```text
//!   TakeCheckpoint ──▶ helper thread: sync the engine, or write the checkpoint file ──▶ CheckpointDurable
//!   ReadChunk 0 ──▶ a view of now ──▶ helper thread: chunk, chunk, … ──▶ ChunkRead
//!   StageChunk ──▶ <state>/../staged/N (or memory) ──▶ InstallCheckpoint ──▶ verify, restore
//! ```
//!
//! The helper thread does the slow work, so that entries are applied meanwhile. A machine in memory is written out whole, so its
//! checkpoint waits until the log has outgrown the last one: at most half of all bytes written are checkpoints. Entries can be short
//! and costly, so it also takes one whenever a replay would take much longer than a checkpoint does. During an import the log must
//! outgrow the present state instead: a checkpoint would free no space, and the import would have to copy each key that it shares.
//!
//! Two more checkpoints are taken without the core asking, so that a later program need not replay old entries: when the version is raised, and
//! at a clean stop. The log is not compacted for them, so one that cannot be written is only a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use budget::memory::{ViewOwner, note_loading};
use consensus::{Event, Request, TransferId};
use disk::is_damage;
use scheduler::Class;
use sim_hooks::{knob, planted, reached};
use state_machine::{Applier, Fatal, InstallError, StagedChunks, StateMachine, Version};
use types::{Epoch, NodeId, Slot};

use crate::applied_mark::AppliedMark;
use crate::checkpoint_file::CheckpointFile;
use crate::combining_lock::Worker;
use crate::errors::NodeError;
use crate::inputs::StatePort;
use crate::mailbox::{Mailbox, Runner};
use crate::scheduling::Workers;
use crate::shared::Shared;
use crate::shares::share_of;
use crate::staging::{StageError, Staged};
use crate::state_store::StateStore;
use crate::views::{Checkpoint, has_spare_disk, is_lost};

/// How long a stop may spend on its checkpoint. Service managers kill a process after 30 seconds or more.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The core begins a lost transfer again at once. Without a delay, damage in the first chunk would keep a processor busy.
const DAMAGE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A replay may take this long, and this many times as long as writing a checkpoint. Those checkpoints therefore add at most a quarter to the
/// time of applying entries.
const REPLAY_TIME_MIN: Duration = Duration::from_secs(2);
const REPLAY_TIME_FACTOR: u32 = 4;

/// Only the time of entries beyond this much for each of their bytes counts. Plain writes are left to the rule for the log's size: loading
/// their keys would take as long as replaying them, and a checkpoint during a bulk load copies most of the state.
const PLAIN_NANOS_PER_BYTE: u64 = 200;

/// For a checkpoint whose time has not been measured.
const SAVED_BYTES_PER_MICROSECOND: u64 = 100;

/// The [`AppliedMark`] is moved after this many bytes. A restart holds what follows it in memory.
const MARK_BYTES: u64 = 4 << 20;

knob! {
    /// It is also moved after this many batches.
    const MARK_BATCHES: u64 = 4_096, simulated: 4..=64;

    /// The chunks of a transfer. BFT replicas compare their chunks, so the size is part of the peer protocol.
    const CHUNK_BYTES: usize = 256 << 10, simulated: 4 << 10..=32 << 10;
}

/// In place of the duration of the last checkpoint, while one for the replay's sake is being written.
const SAVING: u64 = u64::MAX;

/// The part of checkpointing that runs with the machine.
pub(crate) struct Checkpoints {
    helper: Arc<Mailbox<Job>>,
    /// A checkpoint that is due once this slot is applied.
    due: Option<Slot>,
    /// Outgoing transfers whose snapshot has been taken.
    open: BTreeSet<TransferId>,
    staged: Staged,
    /// The peer whose checkpoint is being staged, and when its first chunk arrived.
    receiving: Option<(NodeId, Instant)>,
    /// Bytes of entries applied since the last checkpoint.
    log_bytes: u64,
    /// See [`Binding::is_importing`](crate::Binding::is_importing).
    is_importing: bool,
    /// The time spent on entries at the last checkpoint, and what plain writes would have taken since.
    apply_time_allowed: Duration,
    /// How many microseconds the last checkpoint took, or [`SAVING`].
    save_micros: Arc<AtomicU64>,
    /// Batches and their bytes since the last [`AppliedMark`].
    unmarked: (u64, u64),
    shared: Arc<Shared>,
    core: Arc<dyn StatePort>,
}

/// What the helper thread does.
enum Job {
    /// Make the engine durable; it holds everything up to this slot.
    Persist { at: Slot },
    /// Write this checkpoint to the file.
    Save { file: Arc<CheckpointFile>, writer: Box<Checkpoint> },
    /// As `Save`, or `Persist` if there is no file, without an answer to the core.
    Raised { version: Version, save: Option<(Arc<CheckpointFile>, Box<Checkpoint>)> },
    /// As `Save`, or `Persist` if there is no file, and then have the core delete its log up to this slot.
    FreeSpace { at: Slot, save: Option<(Arc<CheckpointFile>, Box<Checkpoint>)> },
    /// Write this checkpoint if there is room, without an answer to the core.
    ShortenReplay { file: Arc<CheckpointFile>, writer: Box<Checkpoint> },
    /// Report that the state on disk has this version, now that the earlier jobs are done.
    Report { version: Version },
    /// Begin an outgoing transfer from this snapshot.
    Open { transfer: TransferId, writer: Box<Checkpoint> },
    /// Read a chunk.
    Read { transfer: TransferId, index: u64 },
    /// A transfer is over.
    Close { transfer: TransferId },
}

/// Why a checkpoint could not be handled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointFailure {
    #[error(transparent)]
    Stage(#[from] StageError),
    #[error("cannot install a checkpoint")]
    Install(#[from] InstallError),
    #[error("cannot read the state for a checkpoint")]
    Read(#[from] Fatal),
}

impl Checkpoints {
    /// Starts the helper, which runs until [`stop`](Checkpoints::stop).
    pub(crate) fn start(
        staged: Staged,
        core: Arc<dyn StatePort>,
        workers: &Workers,
        path: String,
        retains_for_peers: bool,
    ) -> Checkpoints {
        let (shared, inbox) = (workers.shared.clone(), Arc::new(Mailbox::new(0, 0)));
        let save_micros = Arc::new(AtomicU64::new(0));
        let helper = Helper {
            save_micros: save_micros.clone(),
            inbox: inbox.clone(),
            writers: BTreeMap::new(),
            core: core.clone(),
            shared: shared.clone(),
            path,
            retains_for_peers,
        };
        workers.start(helper, &inbox, Class::Background);
        Checkpoints {
            helper: inbox,
            due: None,
            open: BTreeSet::new(),
            staged,
            receiving: None,
            log_bytes: 0,
            is_importing: false,
            apply_time_allowed: Duration::ZERO,
            save_micros,
            unmarked: (0, 0),
            shared,
            core,
        }
    }

    /// Ends the helper thread.
    pub(crate) fn stop(&mut self) {
        self.helper.close_and_wait();
        self.shared.member_version.set_replica(self.shared.cluster_id(), None);
    }

    /// Writes the last checkpoint of a machine in memory. Call it after [`stop`](Checkpoints::stop).
    pub(crate) fn save_at_stop<M: StateMachine>(&self, applier: &Applier<M>) {
        let StateStore::File(file) = &self.shared.store else { return };
        let deadline = Instant::now() + STOP_TIMEOUT;
        if let Err(error) =
            self.view_to_save(applier).and_then(|writer| file.try_save(*writer, Some(deadline)))
        {
            tracing::warn!(keyspace = self.shared.keyspace, "the next start will replay the log: {error}");
        }
    }

    fn view_to_save<M: StateMachine>(&self, applier: &Applier<M>) -> Result<Box<Checkpoint>, Fatal> {
        Ok(Box::new(self.shared.views.open(ViewOwner::Checkpoint, applier.checkpoint()?.boxed())))
    }

    /// Reports the version of the state on disk, once the queued jobs are done.
    pub(crate) fn report_version(&self, version: Version) {
        self.helper.post(Job::Report { version });
    }

    /// The last batch raised the version. Takes a checkpoint.
    pub(crate) fn version_raised<M: StateMachine>(&self, applier: &Applier<M>) -> Result<(), Fatal> {
        let save = match &self.shared.store {
            StateStore::File(file) => Some((file.clone(), self.view_to_save(applier)?)),
            StateStore::Engine(_) | StateStore::Nowhere => None,
        };
        self.helper.post(Job::Raised { version: applier.version(), save });
        Ok(())
    }

    /// Takes a checkpoint at once, after which the log keeps no tail. It is optional, so a state that cannot be read is passed over.
    pub(crate) fn free_space<M: StateMachine>(&mut self, applier: &Applier<M>) {
        if applier.machine().is_incomplete() {
            return;
        }
        let save = match &self.shared.store {
            StateStore::File(file) => {
                let Ok(writer) = self.view_to_save(applier) else { return };
                Some((file.clone(), writer))
            }
            StateStore::Engine(_) | StateStore::Nowhere => None,
        };
        self.helper.post(Job::FreeSpace { at: applier.applied().0, save });
    }

    /// Bounds the memory and the time that a restart would need for a batch of `bytes` that was just applied.
    fn bound_replay<M: StateMachine>(
        &mut self,
        applier: &Applier<M>,
        bytes: u64,
        may_block: bool,
    ) -> Result<(), Fatal> {
        let (StateStore::File(file), Some(member)) = (&self.shared.store, &self.shared.member_dir) else {
            return Ok(());
        };
        self.unmarked = (self.unmarked.0 + 1, self.unmarked.1 + bytes);
        if may_block && self.is_mark_due() {
            AppliedMark::of(applier).write(member);
            self.unmarked = (0, 0);
        }
        self.apply_time_allowed += Duration::from_nanos(bytes * PLAIN_NANOS_PER_BYTE);
        let replay_time = self.apply_time().saturating_sub(self.apply_time_allowed);
        let save_micros =
            self.save_micros.load(Ordering::Relaxed).max(file.size_bytes() / SAVED_BYTES_PER_MICROSECOND);
        if replay_time >= REPLAY_TIME_MIN.max(Duration::from_micros(save_micros) * REPLAY_TIME_FACTOR) {
            self.save_micros.store(SAVING, Ordering::Relaxed);
            self.helper.post(Job::ShortenReplay { file: file.clone(), writer: self.view_to_save(applier)? });
            self.apply_time_allowed = self.apply_time();
        }
        Ok(())
    }

    /// Whether the next batch must write the [`AppliedMark`].
    pub(crate) fn is_mark_due(&self) -> bool {
        let StateStore::File(file) = &self.shared.store else { return false };
        let (batches, bytes) = self.unmarked;
        // A small state moves it sooner, since a restart then finds a shorter replay worth a checkpoint.
        batches >= MARK_BATCHES.get()
            || bytes >= share_of(MARK_BYTES)
            || (self.due.is_some() && bytes > 0 && bytes >= file.size_bytes() / 4)
    }

    /// The time that this run has spent on applying entries.
    fn apply_time(&self) -> Duration {
        self.shared.metrics.state_write.sum()
    }

    pub(crate) fn set_importing(&mut self, is_importing: bool) {
        self.is_importing = is_importing;
    }

    /// How much log makes it worth replacing `file`.
    fn log_bytes_min(&self, file: &CheckpointFile) -> u64 {
        let imported_bytes = if self.is_importing { self.shared.views.churn.size_bytes() } else { 0 };
        file.size_bytes().max(imported_bytes)
    }

    /// Counts `bytes` of applied entries, and takes a checkpoint if one is due. It writes a file only if it `may_block`.
    pub(crate) fn applied<M: StateMachine>(
        &mut self,
        applier: &Applier<M>,
        bytes: u64,
        may_block: bool,
    ) -> Result<(), Fatal> {
        self.log_bytes += bytes;
        self.bound_replay(applier, bytes, may_block)?;
        let (at, _) = applier.applied();
        if self.due.is_none_or(|due| due > at) {
            return Ok(());
        }
        self.helper.post(match &self.shared.store {
            StateStore::File(file) if self.log_bytes < self.log_bytes_min(file) => return Ok(()),
            StateStore::File(file) => Job::Save { file: file.clone(), writer: self.view_to_save(applier)? },
            StateStore::Engine(_) | StateStore::Nowhere => Job::Persist { at },
        });
        self.report_version(applier.version());
        (self.due, self.log_bytes, self.apply_time_allowed) = (None, 0, self.apply_time());
        Ok(())
    }

    /// Handles a checkpoint event from the core. If it installed a checkpoint, it returns the answer for the caller to deliver.
    ///
    /// # Errors
    /// [`CheckpointFailure`]: the node must stop.
    pub(crate) fn event<M: StateMachine>(
        &mut self,
        event: Event,
        applier: &mut Applier<M>,
    ) -> Result<Option<Request>, CheckpointFailure> {
        match event {
            Event::TakeCheckpoint { at } => {
                self.due = Some(at);
                self.applied(applier, 0, true)?;
            }
            Event::ReadChunk { transfer, index } => {
                // The first chunk may be requested again, and must then come from the same snapshot.
                if index == 0 && self.open.insert(transfer) {
                    let writer = applier.checkpoint()?.with_chunk_bytes(CHUNK_BYTES.get()).boxed();
                    let writer = Box::new(self.shared.views.open(ViewOwner::Transfer, writer));
                    self.helper.post(Job::Open { transfer, writer });
                }
                self.helper.post(Job::Read { transfer, index });
            }
            Event::CloseTransfer { transfer } => {
                self.open.remove(&transfer);
                self.helper.post(Job::Close { transfer });
            }
            Event::StageChunk { from, transfer, index, chunk } => {
                reached!("a checkpoint arrives in several chunks", if index > 0);
                if index == 0 {
                    reached!("a checkpoint begins before the last one has ended", if self.receiving.is_some());
                    self.received(false); // an earlier transfer that is still open has failed
                    self.receiving = Some((from, Instant::now()));
                }
                self.staged.put(index, chunk)?;
                self.answer(Request::ChunkStaged { transfer, index });
            }
            Event::InstallCheckpoint { transfer, meta } => {
                let started = Instant::now();
                self.shared.metrics.installing.store(true, Ordering::Relaxed);
                if self.shared.store.engine().is_some() {
                    self.staged.begin_installation((meta.at, meta.epoch))?;
                }
                let installed = match self.install((meta.at, meta.epoch), applier) {
                    Ok(()) => true,
                    Err(InstallError::Refused(error)) => {
                        tracing::warn!(at = %meta.at, "a checkpoint from a peer is refused: {error}");
                        false
                    }
                    Err(error) => return Err(error.into()),
                };
                self.shared.metrics.installing.store(false, Ordering::Relaxed);
                self.shared.metrics.install.record(started.elapsed());
                self.received(installed);
                self.staged.clear()?;
                let answer = Request::CheckpointInstalled { transfer, installed };
                if installed {
                    tracing::info!(at = %meta.at, "installed a checkpoint from a peer");
                    return Ok(Some(answer));
                }
                self.answer(answer);
            }
            _ => {}
        }
        Ok(None)
    }

    /// Durably replaces the state by what is staged. A machine in memory drops its data before it loads the new state, so that state is
    /// verified and in the checkpoint file first. A crash then finds one of the two states whole.
    fn install<M: StateMachine>(
        &mut self,
        expected: (Slot, Epoch),
        applier: &mut Applier<M>,
    ) -> Result<(), InstallError> {
        state_machine::verify::<M>(expected, &mut self.staged)?;
        self.shared.members.send_replace(None);
        if let StateStore::File(file) = &self.shared.store {
            planted!(InstallIsNotDurable => return applier.restore(&mut self.staged));
            file.save(expected.0, |index| Ok(self.staged.read(index)))?;
        }
        self.log_bytes = 0;
        if self.shared.store.engine().is_some() {
            return applier.restore(&mut self.staged);
        }
        self.shared.views.release_state();
        applier.restore(&mut |index: u64| {
            note_loading();
            self.staged.take(index)
        })
    }

    /// Records the end of the incoming transfer, if there is one, in the sender's metrics.
    fn received(&mut self, installed: bool) {
        let Some((from, since)) = self.receiving.take() else { return };
        let peer = self.shared.metrics.peers.of(from);
        if installed { peer.checkpoint.record(since.elapsed()) } else { peer.checkpoints_failed.add(1) }
    }

    fn answer(&self, request: Request) {
        self.core.reply(request);
    }
}

/// The helper thread's state.
struct Helper {
    inbox: Arc<Mailbox<Job>>,
    save_micros: Arc<AtomicU64>,
    writers: BTreeMap<TransferId, Checkpoint>,
    core: Arc<dyn StatePort>,
    shared: Arc<Shared>,
    path: String,
    retains_for_peers: bool,
}

impl Worker for Helper {
    const NAME: &'static str = "checkpoints";

    fn work(&mut self, _: Runner) -> bool {
        let mut jobs = Vec::new();
        let is_open = self.inbox.take_now(&mut jobs);
        let done = jobs.into_iter().try_for_each(|job| self.job(job));
        let failed = |error: Fatal| NodeError::State { path: self.path.clone(), reason: error.to_string() };
        done.map_err(|error| self.shared.fail(failed(error))).is_ok() && is_open
    }

    fn wakes_at(&self) -> Option<Instant> {
        None
    }

    fn end(self) {
        self.inbox.discard();
    }
}

impl Helper {
    fn job(&mut self, job: Job) -> Result<(), Fatal> {
        let answer = match job {
            Job::Persist { at } => {
                self.shared.store.persist_engine()?;
                self.renew_retention();
                Request::CheckpointDurable { at }
            }
            Job::Save { file, mut writer } => {
                let (at, _) = writer.at();
                file.save(at, |index| Ok(writer.chunk(index)?.map(|(chunk, _)| chunk)))?;
                self.renew_retention();
                Request::CheckpointDurable { at }
            }
            Job::Raised { version, save } => {
                self.shared.store.persist_engine()?;
                if let Some(Err(error)) = save.map(|(file, writer)| file.try_save(*writer, None)) {
                    tracing::warn!(
                        keyspace = self.shared.keyspace,
                        "no checkpoint of version {version} yet: {error}"
                    );
                    return Ok(());
                }
                return self.job(Job::Report { version });
            }
            Job::FreeSpace { at, save } => {
                self.shared.store.persist_engine()?;
                if let Some((file, mut writer)) = save
                    && let Err(error) =
                        file.save(at, |index| Ok(writer.chunk(index)?.map(|(chunk, _)| chunk)))
                {
                    tracing::warn!(keyspace = self.shared.keyspace, "cannot free disk space yet: {error}");
                    return Ok(());
                }
                self.core.reply(Request::CheckpointDurable { at });
                Request::ReleaseLog
            }
            Job::ShortenReplay { file, writer } => {
                let started = Instant::now();
                if let Err(error) = file.try_save(*writer, None) {
                    tracing::debug!(
                        keyspace = self.shared.keyspace,
                        "a restart would replay more of the log: {error}"
                    );
                }
                self.save_micros.store(started.elapsed().as_micros() as u64, Ordering::Relaxed);
                return Ok(());
            }
            Job::Report { version } => {
                self.shared.member_version.set_replica(self.shared.cluster_id(), Some(version));
                return Ok(());
            }
            Job::Open { transfer, writer } => {
                self.writers.insert(transfer, *writer);
                return Ok(());
            }
            Job::Close { transfer } => {
                self.writers.remove(&transfer);
                return Ok(());
            }
            Job::Read { transfer, index } => match self.read(transfer, index) {
                // Do not stop for this: the waiting peer cannot vote, so this member is needed until another one leads.
                Err(error) if is_damage(&error) => {
                    // The transfer's other reads need not meet the damage, and wait, too.
                    self.writers.remove(&transfer);
                    std::thread::sleep(DAMAGE_RETRY_DELAY);
                    Request::ChunkLost { transfer }
                }
                Err(error) if is_lost(&error) => Request::ChunkLost { transfer },
                read => read?,
            },
        };
        // Group 0 never moves, and everything else waits for it.
        if let (Request::ChunkRead { chunk, .. }, Some(_)) = (&answer, &self.shared.keyspace) {
            std::thread::sleep(budget::transfers::delay(chunk.len() as u64));
        }
        self.core.reply(answer);
        Ok(())
    }

    /// Lets the next compaction keep the log for a lagging peer, as far as that is less to send than the state.
    fn renew_retention(&self) {
        if self.retains_for_peers {
            let state_bytes = self.shared.store.size_bytes();
            let bytes = if has_spare_disk(state_bytes) { state_bytes } else { 0 };
            reached!(
                "a checkpoint may keep the log for a member that is out of sync",
                if bytes > 0 && !self.shared.health.borrow().out_of_sync.is_empty()
            );
            self.core.reply(Request::RetainForPeers(bytes));
        }
    }

    fn read(&mut self, transfer: TransferId, index: u64) -> Result<Request, Fatal> {
        let Some(writer) = self.writers.get_mut(&transfer) else {
            return Ok(Request::ChunkLost { transfer });
        };
        let (at, epoch) = writer.at();
        let membership = crate::member::membership(writer.membership());
        Ok(match writer.chunk(index)? {
            Some((chunk, last)) => Request::ChunkRead { transfer, at, epoch, membership, index, chunk, last },
            None => Request::ChunkLost { transfer },
        })
    }
}
