//! Reads committed entries from whichever replica has them.
//!
//! **Invariant** (`ReadStopsAtTheCut`): an answer holds no entry past the last that was asked for.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join, join_all};
use keyspaces::GroupId;
use node::CommittedEntries;
use rpc::{Codec, Declined, Method};
use sha2::{Digest, Sha256};
use sim_hooks::knob;
use state_machine::Content;
use tokio::time::Instant;
use types::{NodeId, Slot, assert_invariant};

use crate::cluster::{APPLY_TIMEOUT, Cluster};
use crate::cut::Cut;
use crate::error::{CallError, NoAnswer, ReadError, ReplicaError};

const ENTRIES: Method<Wanted, Answer> = Method::new("streams.entries", Codec::WIRE, Codec::WIRE).bulk();
const USER: Method<Connection, String> = Method::new("archive.user", Codec::WIRE, Codec::WIRE);

knob! {
    /// The disk thread writes nothing during one read. But each read waits for a sync, so many small ones would be slow.
    const PIECE_BYTES: u64 = 2 << 20, simulated: 512..=16 << 10;
}
knob! {
    /// With the largest entry, this still fits a message.
    const ANSWER_BYTES_MAX: u64 = 16 << 20, simulated: 16 << 10..=256 << 10;
}
/// After this long a replica answers with what it has read.
const READING_TIME_MAX: Duration = Duration::from_millis(500);
/// An answer must begin within this time, and more for each byte that is asked for.
const CALL_TIMEOUT_MIN: Duration = Duration::from_secs(3);
const BYTES_PER_SECOND_MIN: u64 = 4 << 20;

/// Some entries of one group.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// The group.
    pub group: GroupId,
    /// The slot before the first.
    pub after: Slot,
    /// The [`fingerprint`] of the entry that the reader has at `after`.
    pub fingerprint: Option<u64>,
    /// The slot of the last.
    pub last: Slot,
    /// About how much one answer may hold. It holds at least one entry, however large.
    pub bytes_max: u64,
}

/// The first of the wanted entries.
#[derive(Debug)]
pub struct Entries {
    /// At least one.
    pub entries: CommittedEntries,
    /// The member that had them.
    pub member: NodeId,
}

/// `None` if the log is not the reader's. It has no records if the first is compacted.
type Found = Option<CommittedEntries>;

struct Answer {
    refusal: Option<String>,
    found: Found,
}

struct Connection {
    group: GroupId,
    client: String,
}

types::wire_fields! {
    Wanted { group, after, fingerprint, last, bytes_max }
    Answer { refusal, found }
    Connection { group, client }
}

/// Tells an entry from another one in the same slot. Replicas may differ in an entry's epoch, so that is left out.
pub fn fingerprint(record: &Bytes) -> u64 {
    let payload = match node::decode_entry(record.clone()) {
        Some((_, Content::Commands(payload) | Content::Membership(payload))) => payload,
        _ => Bytes::new(),
    };
    Sha256::digest(payload).first_chunk().map_or(0, |start| u64::from_le_bytes(*start))
}

impl Cluster {
    pub(crate) fn serve_entries(self: &Arc<Self>) {
        self.serve(&ENTRIES, |cluster, wanted| async move {
            Ok(match cluster.local_entries(wanted).await {
                Ok(found) => Answer { refusal: None, found },
                Err(error) => Answer { refusal: Some(error.to_string()), found: None },
            })
        });
        self.serve(&USER, |cluster, Connection { group, client }| async move {
            let user = cluster.history_of_group(group).and_then(|history| history.user_of(&client));
            user.ok_or(Declined::new("it has no user on that connection"))
        });
    }

    /// Asks the group's [`sources`](Cluster::sources). It prefers a replica that has executed the entries since its start, because only
    /// that can describe them.
    ///
    /// # Errors
    /// Entries count as compacted only if the leader lacks them too: a replica that is silent may still have them.
    pub fn entries<'a>(
        &'a self,
        cut: &'a Cut,
        preferred: Option<NodeId>,
        wanted: Wanted,
    ) -> BoxFuture<'a, Result<Entries, ReadError>> {
        Box::pin(async move {
            let mut search = Search::new(wanted.group, cut.leader_of(wanted.group));
            for host in self.sources(cut, wanted.group, preferred) {
                let answer = self.entries_on(host, wanted).await;
                if let Some(outcome) = search.hear(host, answer) {
                    return outcome;
                }
            }
            search.end()
        })
    }

    /// The user of a connection, which only the member that holds it knows. The others decline.
    pub fn user_of(&self, group: GroupId, client: String) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            let (question, members) = (Connection { group, client }, self.host().members());
            let calls: Vec<_> =
                members.iter().map(|member| self.call(member.id, &USER, &question, APPLY_TIMEOUT)).collect();
            join_all(calls).await.into_iter().flatten().next()
        })
    }

    async fn entries_on(&self, host: NodeId, wanted: Wanted) -> Result<Found, CallError> {
        let seconds = wanted.bytes_max.min(ANSWER_BYTES_MAX.get()) / BYTES_PER_SECOND_MIN;
        let timeout = CALL_TIMEOUT_MIN + Duration::from_secs(seconds);
        if host == self.me() {
            // Without the copies of a call.
            let found = tokio::time::timeout(timeout, self.local_entries(wanted)).await;
            let found =
                found.map_err(|_| self.call_error(host, rpc::CallError::Unknown(rpc::Cause::TimedOut)))?;
            return found.map_err(|error| self.replica_error(host, error));
        }
        let wanted = Wanted { bytes_max: wanted.bytes_max.min(self.answer_sizes.of(host)), ..wanted };
        let begun = Instant::now();
        let found = self.remote_entries(host, wanted, timeout).await;
        let records = found.iter().flatten().flat_map(|entries| &entries.records);
        self.answer_sizes.record(host, records.map(|record| record.len() as u64).sum(), begun.elapsed());
        found
    }

    async fn remote_entries(
        &self,
        host: NodeId,
        wanted: Wanted,
        timeout: Duration,
    ) -> Result<Found, CallError> {
        match self.call(host, &ENTRIES, &wanted, timeout).await {
            Ok(Answer { refusal: None, found }) => Ok(found),
            Ok(Answer { refusal: Some(reason), .. }) => Err(self.replica_error(host, reason)),
            Err(error) => Err(error),
        }
    }

    async fn local_entries(&self, wanted: Wanted) -> Result<Found, ReplicaError> {
        let Wanted { group, after, last, .. } = wanted;
        let node = self.replica_at(group, last).await?.node.clone();
        let deadline = Instant::now() + READING_TIME_MAX;
        let mut room = wanted.bytes_max.clamp(1, ANSWER_BYTES_MAX.get());
        let is_same_log = async {
            let Some(expected) = wanted.fingerprint else { return Some(true) };
            let known = node.committed_entries(after, after, 1).await?.records;
            Some(known.first().is_none_or(|record| fingerprint(record) == expected))
        };
        // Together, so that the disk thread serves both between the same two syncs.
        let (is_same_log, first) =
            join(is_same_log, node.committed_entries(after.next(), last, room.min(PIECE_BYTES.get()))).await;
        if !is_same_log.ok_or(ReplicaError::Stopped)? {
            return Ok(None);
        }
        let mut piece = first.ok_or(ReplicaError::Stopped)?;
        let mut all = CommittedEntries { is_summarized: piece.is_summarized, ..CommittedEntries::default() };
        while !piece.records.is_empty() {
            room = room.saturating_sub(piece.records.iter().map(|record| record.len() as u64).sum());
            all.records.append(&mut piece.records);
            all.summaries.append(&mut piece.summaries);
            all.is_summarized &= piece.is_summarized;
            let next = after.plus(all.records.len() as u64).next();
            // A little room is not worth another wait for the disk thread.
            if next <= last && room >= PIECE_BYTES.get() / 2 && Instant::now() < deadline {
                let more = node.committed_entries(next, last, room.min(PIECE_BYTES.get())).await;
                piece = more.ok_or(ReplicaError::Stopped)?;
            }
        }
        let end = after.plus(all.records.len() as u64);
        assert_invariant!(
            end <= last,
            ReadStopsAtTheCut,
            "group {group} has read up to {end:?}, past {last:?}"
        );
        Ok(Some(all))
    }
}

/// Judges the answers of a group's hosts to one read.
struct Search {
    leader: Option<NodeId>,
    /// From a replica that cannot describe them.
    fallback: Option<Entries>,
    has_leader_compacted: bool,
    unanswered: NoAnswer,
}

impl Search {
    fn new(group: GroupId, leader: Option<NodeId>) -> Search {
        let unanswered = NoAnswer { group, causes: Vec::new() };
        Search { leader, fallback: None, has_leader_compacted: false, unanswered }
    }

    /// The outcome, if no further host need be asked.
    fn hear(
        &mut self,
        member: NodeId,
        answer: Result<Found, CallError>,
    ) -> Option<Result<Entries, ReadError>> {
        match answer {
            Ok(None) => return Some(Err(ReadError::Replaced)),
            Ok(Some(entries)) if entries.records.is_empty() => {
                self.has_leader_compacted |= Some(member) == self.leader;
            }
            Ok(Some(entries)) if entries.is_summarized => return Some(Ok(Entries { entries, member })),
            Ok(Some(entries)) => _ = self.fallback.get_or_insert(Entries { entries, member }),
            Err(cause) => self.unanswered.causes.push(cause),
        }
        None
    }

    fn end(self) -> Result<Entries, ReadError> {
        self.fallback.ok_or(if self.has_leader_compacted {
            ReadError::Compacted
        } else {
            self.unanswered.into()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The answers of the members 1, 2 and 3, which leads.
    fn search(answers: &str) -> String {
        let mut search = Search::new(GroupId(7), Some(NodeId(3)));
        let entries = |records, is_summarized| {
            Ok(Some(CommittedEntries {
                records: vec![Bytes::new(); records],
                summaries: Vec::new(),
                is_summarized,
            }))
        };
        let decided = answers.split(' ').zip(1..).find_map(|(answer, member)| {
            let answer = match answer {
                "described" => entries(1, true),
                "bare" => entries(1, false),
                "compacted" => entries(0, true),
                "other" => Ok(None),
                reason => Err(CallError::Replica { member: format!("n{member}"), reason: reason.to_owned() }),
            };
            search.hear(NodeId(member), answer)
        });
        match decided.unwrap_or_else(|| search.end()) {
            Ok(found) => format!("from {}", found.member.0),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn entries_are_lost_only_if_the_leader_says_so_and_every_other_failure_keeps_its_cause() {
        for (answers, outcome) in [
            ("described described described", "from 1"),
            ("bare compacted described", "from 3"),
            ("stopped bare bare", "from 2"),
            ("bare compacted compacted", "from 1"),
            ("bare other described", "a repair has replaced entries that were archived"),
            ("compacted stopped compacted", "the log was compacted before it was archived"),
            (
                "compacted behind stopped",
                "no replica of group 7 answers; member n2: behind; member n3: stopped",
            ),
        ] {
            assert_eq!(search(answers), outcome, "{answers}");
        }
    }
}
