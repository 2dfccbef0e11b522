//! Repair after the loss of a quorum: an operator makes one survivor the only member.
//!
//! ```text
//!   log:  … │ slot 41 │ slot 42 │ ◀── last that is readable
//!                                └── written here: a new epoch, and a membership of this member alone, slot 43
//! ```
//!
//! From then on, what the survivor holds counts as committed. What it lacks is lost, even if a majority without it had acknowledged that.
//! So a server does this by itself only after a power cut, and only where the operator has chosen to skip syncs.
//! If one of the other members reaches the survivor, it is told that it was removed.
//!
//! # Source
//! etcd's `--force-new-cluster`; Ongaro's dissertation §4.2 on why a quorum cannot be given up without a person.

mod rules;

use std::path::{Path, PathBuf};

use bytes::Bytes;
use consensus::{Entry, EntryKind, Membership, Standing};
use consensus_dispatch::ProtocolNumber;
use disk::{KeyedLog, RealDisk};
use encryption::{KeyError, Keyring, key_of_directory};
use leader_log::Record;
use state_machine::{Content, StateMachine, Version};
use storage::{LogOp, LogOptions, Recovery};
use types::with_sources;
use types::{Batch, Command, Epoch, NodeId, SessionId, Slot, SlotState, Wire};

use crate::binding::Binding;
use crate::errors::StartError;
use crate::member::{AppliedMembers, MemberInfo, infos};
use crate::member_file::MemberIdentity;
use crate::repair::rules::{NewEpoch, Rules};
use crate::starts_file::accept_as_current;
use crate::state::{OpenError, OpenState, Opener, State, open_machine};
use crate::stores::{log_failure, log_owner};
use crate::sync_mode::open_with_journal;
use crate::unsynced_log::forget_lost_tail;

/// What a stopped member's data holds.
#[derive(Clone, Debug)]
pub struct Survey {
    /// The cluster's id.
    pub cluster: u64,
    /// Its consensus protocol.
    pub protocol: ProtocolNumber,
    /// The version under which appended commands are executed.
    pub version: Version,
    /// The member's id.
    pub member: NodeId,
    /// The members, as far as this one knows them.
    pub members: Vec<MemberInfo>,
    /// The epoch (Raft's term) of the last slot that is readable.
    pub last_epoch: u64,
    /// The last slot that is readable.
    pub last: Slot,
    /// The time of the last command that is readable, in milliseconds since 1970. `None` if there is none.
    pub time_ms: Option<i64>,
    /// The last slot that the state holds.
    pub applied: Slot,
    /// Slots above `last` that are damaged, and would be given up. A lost end of unknown length counts as one.
    pub damaged: u64,
}

/// Why a member's data cannot be repaired.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// It cannot be opened.
    #[error(transparent)]
    Open(#[from] StartError),
    /// Its key is missing.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// It was never used.
    #[error("{path} holds no member")]
    NoMember {
        /// The data directory.
        path: String,
    },
    /// Its protocol cannot continue with a single member.
    #[error("{protocol} cannot go on with one member; bring back as many members as a quorum needs")]
    Protocol {
        /// The protocol.
        protocol: ProtocolNumber,
    },
    /// The state is incomplete.
    #[error("the state of this member waits for a checkpoint; repair another survivor")]
    NoState,
    /// Entries between the state and the log are missing.
    #[error("the state ends at slot {applied} and the log begins at slot {first}; repair another survivor")]
    Gap {
        /// The state's last slot.
        applied: Slot,
        /// The log's first slot.
        first: Slot,
    },
    /// It is not in its own latest membership.
    #[error("member {member} does not take part in the cluster that it knows; repair another survivor")]
    NotMember {
        /// The member.
        member: NodeId,
    },
    /// The log cannot be written.
    #[error("the log cannot be written: {reason}")]
    Write {
        /// What the disk said.
        reason: String,
    },
}

/// A stopped member's data, locked against other processes.
pub struct OfflineMember {
    /// The directory `member`.
    path: PathBuf,
    /// Appended to the log by the repair, each as an entry.
    commands: Vec<Bytes>,
    identity: MemberIdentity,
    log: KeyedLog<RealDisk>,
    membership: Membership,
    survey: Survey,
    /// The operation that must precede the new entry: it drops the unusable tail, or moves the log up to the state.
    clearing: Option<LogOp>,
    new_epoch: NewEpoch,
}

/// What a stopped member's machine would hold after a repair.
pub struct OfflineContents<M: StateMachine> {
    /// The state on disk, which may lag behind the log.
    pub state: M::Reader,
    /// The commands in the log that the state lacks, in order.
    pub unapplied: Vec<Batch>,
}

/// The part of a log that can be kept.
struct Kept {
    last: Slot,
    last_epoch: Epoch,
    /// The latest membership in it.
    membership: Option<Membership>,
    /// Its entries above the state.
    unapplied: Vec<(Epoch, Content)>,
    damaged: u64,
    clearing: Option<LogOp>,
}

impl OfflineMember {
    /// Opens the data of a stopped member, whose machine is that of `binding`, without changing its contents. The log and the state each
    /// stay encrypted with the key of `keys` that they have.
    ///
    /// # Errors
    /// [`RepairError`] if the directory holds no member, or the member cannot continue from its data.
    pub fn open(
        directory: &Path,
        binding: impl Binding,
        keys: Option<&Keyring>,
    ) -> Result<OfflineMember, RepairError> {
        OfflineMember::inspect(directory, binding, keys).map(|(member, _)| member)
    }

    /// As [`open`](OfflineMember::open), for a caller that also reads the machine's data.
    ///
    /// # Errors
    /// As for [`open`](OfflineMember::open).
    pub fn inspect<B: Binding>(
        directory: &Path,
        binding: B,
        keys: Option<&Keyring>,
    ) -> Result<(OfflineMember, OfflineContents<B::Machine>), RepairError> {
        let (identity, rules, log, recovery) = open_log(directory, keys)?;
        let state_path = directory.join("member/state");
        let mut opener = Opener::new(binding, key_of_directory(&state_path, keys)?.map(Keyring::from));
        let state = opener.open(Some(&state_path)).map_err(|error| error.at(directory))?;
        let (member, unapplied) = OfflineMember::examine(directory, identity, rules, log, recovery, state)?;
        Ok((member, OfflineContents { state: opener.reader.expect("the state was opened"), unapplied }))
    }

    /// Applies all of the log that a repair would keep, committed or not, and returns the state. This changes the files, so
    /// `directory` must be a copy that no member is started on.
    ///
    /// # Errors
    /// As for [`open`](OfflineMember::open).
    pub fn replay<B: Binding>(
        directory: &Path,
        binding: B,
        keys: Option<&Keyring>,
    ) -> Result<<B::Machine as StateMachine>::Reader, RepairError> {
        let (_, rules, _log, recovery) = open_log(directory, keys)?;
        let state_path = directory.join("member/state");
        let keys = key_of_directory(&state_path, keys)?.map(Keyring::from);
        let (mut applier, _) = open_machine(binding.source(), Some(&state_path), keys.as_ref())
            .map_err(|error| error.at(directory))?;
        if applier.machine().is_incomplete() {
            return Err(RepairError::NoState);
        }
        for entry in keep(rules.is_ordered, recovery, applier.applied())?.unapplied {
            let applied = applier.apply(applier.applied().0.next(), &[entry]);
            applied.map_err(|error| OpenError::from(error).at(directory))?;
        }
        Ok(applier.machine().reader())
    }

    fn examine(
        directory: &Path,
        identity: MemberIdentity,
        rules: Rules,
        log: KeyedLog<RealDisk>,
        recovery: Recovery,
        state: State,
    ) -> Result<(OfflineMember, Vec<Batch>), RepairError> {
        let AppliedMembers { membership: in_state, published } = state.members.ok_or(RepairError::NoState)?;
        let (applied, epoch) = state.applied;
        let meta = recovery.meta.clone();
        let kept = keep(rules.is_ordered, recovery, (applied, epoch))?;
        let known = Some(in_state).filter(|membership| !membership.members.is_empty());
        let membership = kept.membership.or(known).unwrap_or_else(|| identity.known.clone());
        if !membership.members.contains_key(&identity.member) {
            return Err(RepairError::NotMember { member: identity.member });
        }
        let batches = kept.unapplied.into_iter().filter_map(|(_, content)| match content {
            Content::Commands(payload) => Batch::from_bytes(payload).ok(),
            Content::Nothing | Content::Membership(_) => None,
        });
        let batches: Vec<Batch> = batches.collect();
        let logged = batches.iter().flat_map(|batch| &batch.commands);
        let raised =
            logged.filter_map(|it| Version::of_command(&it.body)).max().filter(|it| *it > state.version);
        let survey = Survey {
            version: raised.unwrap_or(state.version),
            cluster: identity.cluster,
            protocol: identity.protocol,
            member: identity.member,
            members: infos(&membership, &published),
            last_epoch: kept.last_epoch.number,
            last: kept.last,
            time_ms: batches
                .iter()
                .map(|batch| batch.wall.0)
                .chain([state.time.0])
                .max()
                .filter(|it| *it > 0),
            applied,
            damaged: kept.damaged,
        };
        let new_epoch = (rules.next_epoch)(meta, kept.last_epoch);
        let (path, clearing) = (directory.join("member"), kept.clearing);
        // The command in the log has no effect if its session has expired, so it is repeated.
        let commands = Vec::from_iter(raised.map(Version::to_command));
        Ok((
            OfflineMember { path, commands, identity, log, membership, survey, clearing, new_epoch },
            batches,
        ))
    }

    /// Has the machine execute an encoded `command` right after the repair, before any client's.
    pub fn append(&mut self, command: Bytes) {
        self.commands.push(command);
    }

    /// What the data holds.
    pub fn survey(&self) -> &Survey {
        &self.survey
    }

    /// Moves the log and the state to `aside`, a directory on the same disk. The member keeps its id, and at its next start copies
    /// both from `contact`, whose repair has kept it.
    ///
    /// # Errors
    /// [`RepairError::Write`]. It can be repeated with the same arguments.
    pub fn start_over(self, contact: NodeId, aside: &Path) -> Result<(), RepairError> {
        let OfflineMember { path, identity, log, mut membership, .. } = self;
        drop(log);
        membership.members.retain(|node, _| *node == contact || *node == identity.member);
        membership.outgoing.clear();
        MemberIdentity { is_initial_member: false, known: membership, ..identity }.write(&path)?;
        // The state goes first: a log without one is only rebuilt, and a state without a log would be taken for damage.
        let moved = std::fs::create_dir_all(aside).and_then(|()| {
            for name in ["state", "log"].into_iter().filter(|name| !aside.join(name).exists()) {
                std::fs::rename(path.join(name), aside.join(name))?;
                std::fs::File::open(&path)?.sync_all()?;
            }
            accept_as_current(&path)?;
            forget_lost_tail(&path)
        });
        moved.map_err(|error| RepairError::Write { reason: error.to_string() })
    }

    /// Makes this member the only one, durably and in one write. It can then be started as usual.
    ///
    /// # Errors
    /// [`RepairError::Write`]. The log then has either the whole change or none of it.
    pub fn go_on_alone(self) -> Result<(), RepairError> {
        self.go_on_with(&[], Standing::Learner)
    }

    /// As [`go_on_alone`](OfflineMember::go_on_alone), but `others` stay members without a vote. Their own logs must be set aside.
    /// Those that were voters get the standing `of_voters`.
    ///
    /// # Errors
    /// As for [`go_on_alone`](OfflineMember::go_on_alone).
    pub fn go_on_with(mut self, others: &[NodeId], of_voters: Standing) -> Result<(), RepairError> {
        let me = self.identity.member;
        let NewEpoch { epoch, incarnation, meta } = self.new_epoch;
        self.membership.members.retain(|node, _| *node == me || others.contains(node));
        self.membership.outgoing.clear();
        for member in self.membership.members.values_mut().filter(|it| it.standing != Standing::Learner) {
            member.standing = of_voters;
        }
        self.membership.members.values_mut().for_each(|member| member.incarnation = 0);
        if let Some(member) = self.membership.members.get_mut(&me) {
            member.standing = Standing::Voter;
            // Pin the member to this disk, even if it had another one before.
            member.incarnation = incarnation;
        }
        let entry = Entry { kind: EntryKind::Membership, payload: self.membership.to_bytes() };
        let mut ops: Vec<LogOp> = self.clearing.into_iter().collect();
        ops.push(LogOp::SetMeta(meta));
        ops.push(LogOp::Put(self.survey.last.next(), Record { epoch, entry }.to_bytes().into()));
        for (body, offset) in self.commands.into_iter().zip(2..) {
            let session = SessionId(rand::random());
            let command = |(number, body)| Command { session, number, acked_below: 0, body };
            let batch =
                Batch { commands: [(0, Bytes::new()), (1, body)].map(command).into(), ..Batch::default() };
            let entry = Entry { kind: EntryKind::Commands, payload: batch.to_bytes() };
            ops.push(LogOp::Put(self.survey.last.plus(offset), Record { epoch, entry }.to_bytes().into()));
        }
        let written = self.log.append(&ops).and_then(|()| self.log.sync());
        written.map_err(|error| RepairError::Write { reason: with_sources(&error) })?;
        accept_as_current(&self.path)
            .and_then(|()| forget_lost_tail(&self.path))
            .map_err(|error| RepairError::Write { reason: error.to_string() })
    }
}

fn open_log(
    directory: &Path,
    keys: Option<&Keyring>,
) -> Result<(MemberIdentity, Rules, KeyedLog<RealDisk>, Recovery), RepairError> {
    let (path, member) = (directory.display().to_string(), directory.join("member"));
    let identity =
        MemberIdentity::read(&member)?.ok_or_else(|| RepairError::NoMember { path: path.clone() })?;
    if identity.is_removed {
        return Err(StartError::Removed { path }.into());
    }
    let protocol = identity.protocol;
    let rules = rules::of(protocol).ok_or(RepairError::Protocol { protocol })?;
    let log_path = member.join("log");
    let ((log, recovery), _) = open_with_journal(directory, LogOptions::default(), |options| {
        let disk = RealDisk::open(&log_path).map_err(StartError::from)?;
        let key = key_of_directory(&log_path, keys)?;
        let opened = KeyedLog::open_with(disk, log_owner(&identity), options, key.as_ref());
        Ok::<_, RepairError>(opened.map_err(|error| log_failure(error, &identity, directory))?)
    })?;
    Ok((identity, rules, log, recovery))
}

/// Finds the part of the log that can be kept. It ends before the first unreadable slot and, in a log that `is_ordered`, before the first
/// entry whose epoch is older than its predecessor's. Slots up to `applied` come from the state.
fn keep(
    is_ordered: bool,
    recovery: Recovery,
    (applied, last_epoch): (Slot, Epoch),
) -> Result<Kept, RepairError> {
    let (first, tail_damaged) = (recovery.first, recovery.tail_damaged);
    if first > applied.next() {
        return Err(RepairError::Gap { applied, first });
    }
    let ended = first.plus(recovery.records.len() as u64).prev();
    let above: Vec<_> = recovery.records.into_iter().skip(applied.next().above(first) as usize).collect();
    let mut kept = Kept {
        last: applied,
        last_epoch,
        membership: None,
        unapplied: Vec::new(),
        damaged: 0,
        clearing: None,
    };
    for record in above.iter().cloned().map_while(SlotState::ok) {
        match Record::from_bytes(record) {
            Ok(Record { epoch, entry }) if epoch >= kept.last_epoch || !is_ordered => {
                kept.membership = entry.membership().or(kept.membership);
                let content = match entry.kind {
                    EntryKind::Commands => Content::Commands(entry.payload),
                    EntryKind::Noop | EntryKind::Membership => Content::Nothing,
                };
                kept.unapplied.push((epoch, content));
                kept.last_epoch = epoch.max(kept.last_epoch);
                kept.last = kept.last.next();
            }
            Ok(_) | Err(_) => break,
        }
    }
    kept.damaged = ended.above(kept.last) + u64::from(tail_damaged);
    kept.clearing = match ended {
        // The state came from a checkpoint that the log has not followed yet.
        ended if ended < applied => Some(LogOp::ResetTo { at: applied }),
        ended if ended > kept.last || tail_damaged => Some(LogOp::TruncateFrom(kept.last.next())),
        _ => None,
    };
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recovery(first: u64, records: Vec<SlotState<Bytes>>) -> Recovery {
        Recovery {
            meta: SlotState::Missing,
            first: Slot(first),
            records,
            tail_damaged: false,
            damaged: 0,
            created: false,
            report: Vec::new(),
        }
    }

    fn noop(term: u64) -> SlotState<Bytes> {
        let entry = Entry { kind: EntryKind::Noop, payload: Bytes::new() };
        SlotState::Ok(Record { epoch: Epoch::of(term), entry }.to_bytes())
    }

    fn of(recovery: Recovery, applied: u64, term: u64) -> (u64, u64, u64, Option<LogOp>) {
        let kept = keep(true, recovery, (Slot(applied), Epoch::of(term))).unwrap();
        (kept.last.0, kept.last_epoch.number, kept.damaged, kept.clearing)
    }

    #[sim_test::test]
    fn a_log_is_kept_up_to_its_first_damage() {
        assert_eq!(of(recovery(1, vec![noop(1), noop(1), noop(2)]), 1, 1), (3, 2, 0, None));
        let damaged = vec![noop(1), noop(2), SlotState::Damaged, noop(2)];
        assert_eq!(of(recovery(1, damaged), 1, 1), (2, 2, 2, Some(LogOp::TruncateFrom(Slot(3)))));
        // What is below the state's slot is in the state.
        assert_eq!(of(recovery(1, vec![SlotState::Damaged, noop(2)]), 2, 2), (2, 2, 0, None));
    }

    #[sim_test::test]
    fn a_lost_end_is_reported_and_given_up() {
        let lost = Recovery { tail_damaged: true, ..recovery(1, vec![noop(1), noop(1)]) };
        assert_eq!(of(lost, 1, 1), (2, 1, 1, Some(LogOp::TruncateFrom(Slot(3)))));
    }

    /// Records of an older epoch lie above the state when it came from a checkpoint that the log has not followed yet.
    #[sim_test::test]
    fn what_is_older_than_the_state_is_kept_only_where_epochs_may_decrease() {
        let records = || recovery(1, vec![noop(2), noop(2), noop(1), noop(3)]);
        assert_eq!(of(records(), 2, 2), (2, 2, 2, Some(LogOp::TruncateFrom(Slot(3)))));
        let kept = keep(false, records(), (Slot(2), Epoch::of(2))).unwrap();
        assert_eq!((kept.last, kept.last_epoch, kept.clearing), (Slot(4), Epoch::of(3), None));
    }

    #[sim_test::test]
    fn a_protocol_without_rules_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let protocol = ProtocolNumber(u8::MAX);
        let identity = MemberIdentity {
            cluster: 7,
            member: NodeId(9),
            protocol,
            token: "t".to_owned(),
            is_initial_member: true,
            is_removed: false,
            known: Membership::of([NodeId(9)]),
        };
        std::fs::create_dir(directory.path().join("member")).unwrap();
        identity.write(&directory.path().join("member")).unwrap();
        let refused =
            OfflineMember::open(directory.path(), crate::toy::ToyBinding::default(), None).map(drop);
        assert!(matches!(refused, Err(RepairError::Protocol { protocol: found }) if found == protocol));
        assert!(!directory.path().join("member/log").exists(), "nothing was touched");
    }

    #[sim_test::test]
    fn a_state_that_is_ahead_of_its_log_is_gone_on_from() {
        let ahead = of(recovery(1, vec![noop(1)]), 7, 3);
        assert_eq!(ahead, (7, 3, 0, Some(LogOp::ResetTo { at: Slot(7) })));
        assert_eq!(of(recovery(8, Vec::new()), 7, 3), (7, 3, 0, None));
        let gap = keep(true, recovery(9, vec![noop(3)]), (Slot(7), Epoch::of(3)));
        assert!(matches!(gap, Err(RepairError::Gap { applied: Slot(7), first: Slot(9) })));
    }
}
