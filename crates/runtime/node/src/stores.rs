//! Opens a node's log and state at start-up, on disk or in memory.

use std::path::{Path, PathBuf};

use consensus::{Consensus, Membership, Recovered};
use consensus_dispatch::ProtocolNumber;
use disk::{KeyedLog, MemDisk, OpenKeyedLogError, RealDisk};
use sim_hooks::reached;
use storage::{Identity, LogOptions, OpenLogError, Recovery};
use types::{Buggify, Epoch, Slot, SlotState, Wire};

use crate::applied_mark::AppliedMark;
use crate::config::{Config, Durability, Storage};
use crate::errors::StartError;
use crate::first_version;
use crate::identify::Identified;
use crate::member_file::MemberIdentity;
use crate::rebuild::{self, Rebuilder};
use crate::recovery::IntactLog;
use crate::shares::scaled_to_memory;
use crate::staging::{self, Staged};
use crate::state::{OpenState, State};
use crate::sync_mode::{SyncMode, open_with_journal};
use crate::unsynced_log::{UnsyncedLog, count_holes, may_have_lost_tail};

/// The log of a node, wherever it is.
pub(crate) enum AnyLog {
    Real(KeyedLog<RealDisk>, SyncMode),
    Memory(KeyedLog<MemDisk>),
}

/// Everything that outlives a run of the node.
pub(crate) struct Stores {
    pub(crate) identity: MemberIdentity,
    /// The directory `member`; `None` for an ephemeral node.
    pub(crate) member_dir: Option<PathBuf>,
    pub(crate) log: AnyLog,
    pub(crate) recovery: Recovery,
    pub(crate) state: State,
    pub(crate) staged: Staged,
    /// `None` in memory.
    pub(crate) rebuilder: Option<Rebuilder>,
    /// The directories of the log and the state, for error messages.
    pub(crate) log_path: String,
    pub(crate) state_path: String,
}

/// Segments of an ephemeral log: memory is given back in steps of this many bytes.
const MEMORY_SEGMENT_BYTES: u64 = 4 << 20;

impl Stores {
    /// Opens or creates the stores that `config` names, which are this member's.
    ///
    /// # Errors
    /// [`StartError`], naming the directory.
    pub(crate) fn open(
        config: &Config,
        identified: Identified,
        opener: &mut dyn OpenState,
        buggify: &Buggify,
    ) -> Result<Stores, StartError> {
        let options = LogOptions {
            // A start reads each segment whole.
            segment_bytes: config.log_segment_bytes.min(scaled_to_memory(LogOptions::SEGMENT_BYTES)),
            buggify: buggify.clone(),
            ..LogOptions::default()
        };
        match &config.storage {
            Storage::Directory(directory) => {
                Stores::open_directory(config, directory, options, identified, opener)
            }
            Storage::Ephemeral => Stores::open_memory(options, identified, opener),
        }
    }

    fn open_directory(
        config: &Config,
        directory: &Path,
        options: LogOptions,
        identified: Identified,
        opener: &mut dyn OpenState,
    ) -> Result<Stores, StartError> {
        let member = directory.join("member");
        let founds_cluster = config.group.is_none() && first_version::founds_now(&identified, &member);
        let Identified { identity, is_written } = identified;
        let (log_path, state_path) = (member.join("log"), member.join("state"));
        let keys = config.encryption.as_ref();
        let has_unsynced_tail = may_have_lost_tail(&member);
        let options = LogOptions { starts_small: config.group.is_some(), has_unsynced_tail, ..options };
        let ((sync_switch, (log, index)), stream) = open_with_journal(directory, options, |options| {
            // Lock the log's directory first. Its header names its owner, so another member's files are never changed.
            let disk = RealDisk::open(&log_path)?;
            if !is_written && !identity.is_initial_member {
                identity.write(&member)?; // before the log exists, because the flags alone do not give a joining member's id
            }
            if founds_cluster {
                first_version::mark_founded(&member)?;
            }
            let sync_switch = disk.sync_switch();
            let opened = KeyedLog::open_index(disk, log_owner(&identity), options, keys);
            Ok::<_, StartError>((
                sync_switch,
                opened.map_err(|error| log_failure(error, &identity, &log_path))?,
            ))
        })?;
        let mode = match stream {
            _ if config.durability == Durability::Memory => {
                SyncMode::Skipped(UnsyncedLog::new(sync_switch, &member))
            }
            Some(stream) if config.group.is_some() => SyncMode::Shared(stream),
            _ => SyncMode::Own,
        };
        if !is_written && identity.is_initial_member {
            identity.write(&member)?; // only after the log's header has confirmed the identity
        }
        let state_text = state_path.display().to_string();
        // The mark can outlive unsynced writes that replaced the records below it.
        let mark = AppliedMark::read(&member).filter(|_| !has_unsynced_tail);
        let intact = IntactLog::new(&log, &index, &identity, mark);
        let (state, rebuilder) = rebuild::open_state(&member, &index, intact.as_ref(), opener)?;
        let first = intact.map_or(index.first, |intact| intact.tail_start(state.applied.0));
        let mut recovery =
            log.load(index, first).map_err(|error| log_failure(error, &identity, &log_path))?;
        if has_unsynced_tail {
            tracing::warn!(path = %log_path.display(), "the machine went down while the log was not synced");
            reached!("a log that was not synced may have lost its tail");
            recovery.tail_damaged = true;
        }
        recovery.damaged -= count_holes(&member, recovery.damaged);
        let mut staged = Staged::files(member.join(staging::DIRECTORY), keys);
        staged.clear().map_err(|source| StartError::System {
            what: "to remove what an earlier run had staged",
            source: std::io::Error::other(source),
        })?;
        Ok(Stores {
            identity,
            member_dir: Some(member),
            log: AnyLog::Real(log, mode),
            recovery,
            state,
            staged,
            rebuilder: Some(rebuilder),
            log_path: log_path.display().to_string(),
            state_path: state_text,
        })
    }

    fn open_memory(
        options: LogOptions,
        identified: Identified,
        opener: &mut dyn OpenState,
    ) -> Result<Stores, StartError> {
        let identity = identified.identity;
        let path = Path::new("memory");
        let options =
            LogOptions { segment_bytes: options.segment_bytes.min(MEMORY_SEGMENT_BYTES), ..options };
        let (log, recovery) = KeyedLog::open_with(MemDisk::default(), log_owner(&identity), options, None)
            .map_err(|error| log_failure(error, &identity, path))?;
        let state = opener.open(None).map_err(|error| error.at(path))?;
        Ok(Stores {
            identity,
            member_dir: None,
            log: AnyLog::Memory(log),
            recovery,
            state,
            staged: Staged::Memory(std::collections::BTreeMap::new()),
            rebuilder: None,
            log_path: path.display().to_string(),
            state_path: path.display().to_string(),
        })
    }

    /// Logs what recovery found torn, damaged or incomplete.
    pub(crate) fn log_report(&self) {
        reached!("a log is torn or damaged at the start", if !self.recovery.report.is_empty());
        for fact in &self.recovery.report {
            tracing::warn!(path = self.log_path, "{fact}");
        }
        if self.state.members.is_none() {
            tracing::warn!(path = self.state_path, "the state is incomplete and waits for a checkpoint");
        }
    }
}

/// The identity in the segment headers of a member's log.
pub(crate) fn log_owner(identity: &MemberIdentity) -> Identity {
    Identity { cluster: identity.cluster, node: identity.member, protocol: identity.protocol.0 }
}

/// The error of a start at which the log in `path` was not opened.
pub(crate) fn log_failure(error: OpenKeyedLogError, identity: &MemberIdentity, path: &Path) -> StartError {
    let path = path.display().to_string();
    match error {
        OpenKeyedLogError::Log(OpenLogError::OtherProtocol { found, .. }) => {
            let whose = format!("the member whose log is in {path}");
            StartError::other_protocol(whose, ProtocolNumber(found), identity.protocol)
        }
        OpenKeyedLogError::Log(source) => StartError::Log { path, source },
        source => StartError::EncryptedLog { path, source },
    }
}

/// Turns what the log holds into what a core recovers from.
///
/// # Errors
/// [`StartError::Record`] if an intact record cannot be decoded by this protocol.
pub(crate) fn recovered<P: Consensus>(
    recovery: Recovery,
    applied: (Slot, Epoch),
    membership: Membership,
    path: &str,
) -> Result<Recovered<P>, StartError> {
    let refused = |source| StartError::Record { path: path.to_owned(), source };
    let log: Result<Vec<SlotState<P::Record>>, _> = recovery.records.into_iter().map(decode).collect();
    Ok(Recovered {
        meta: decode(recovery.meta).map_err(refused)?,
        first: recovery.first,
        log: log.map_err(refused)?,
        tail_damaged: recovery.tail_damaged,
        applied,
        membership,
    })
}

fn decode<T: Wire>(state: SlotState<bytes::Bytes>) -> Result<SlotState<T>, types::WireError> {
    Ok(match state {
        SlotState::Ok(bytes) => SlotState::Ok(T::from_bytes(bytes)?),
        SlotState::Missing => SlotState::Missing,
        SlotState::Damaged => SlotState::Damaged,
    })
}
