//! Captures and replays etcd keyspaces, and describes their deletions of ranges.

use std::io;
use std::path::Path;

use bytes::Bytes;
use etcd_machine::{
    BranchId, Caller, EventKind, KeyRange, Machine, Proposal, RangeRequest, Reader, Response, ResponseOp,
};
use etcd_store::KvBinding;
use keyspaces::export::{Export, Request};
use keyspaces::history::{Capture, History, Replay};
use keyspaces::{RunningGroup, SYSTEM};
use node::{Keyring, ReplayedMachine, Replayer, Summarizer, Summarizers, Summary};
use state_machine::{Content, Outcome, Output, StateMachine};
use types::{Batch, Epoch, Slot, Wire};

use crate::etcd_exporter::snapshot_file;

/// The services tidy up all the time. Their deletions count only from this many keys on.
const SERVER_KEYS_MIN: u64 = 100;

/// Up to this size, the count of `system` leaves out what the services have written by themselves.
const SYSTEM_KEYS_LISTED: u64 = 500;

pub struct EtcdHistory;

struct EtcdCapture {
    /// It keeps the engine open.
    reader: Reader,
    state: etcd_machine::Backup,
    prepared: Vec<BranchId>,
}

struct EtcdReplay(Replayer<KvBinding>);

struct RangeDeletions;

impl History for EtcdHistory {
    fn capture(&self, group: &RunningGroup) -> io::Result<Box<dyn Capture>> {
        capture(&group.kv().ok_or(io::ErrorKind::NotFound)?.reader())
    }

    fn replay(&self, directory: &Path, keys: Option<&Keyring>) -> io::Result<Box<dyn Replay>> {
        Ok(Box::new(EtcdReplay(
            Replayer::open(KvBinding::default(), directory, keys).map_err(io::Error::other)?,
        )))
    }

    fn replays_in_memory(&self) -> bool {
        false
    }

    fn add_summarizer(&self, summarizers: &mut Summarizers) {
        summarizers.add::<Machine>(|| Box::new(RangeDeletions));
    }
}

impl EtcdCapture {
    fn range(
        &self,
        key: &[u8],
        range_end: &[u8],
        count_only: bool,
    ) -> io::Result<etcd_machine::RangeResponse> {
        let (key, range_end) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(range_end));
        let request = RangeRequest {
            key,
            range_end,
            count_only,
            revision: self.state.revision(),
            ..RangeRequest::default()
        };
        Ok(self.reader.range(&request).map_err(io::Error::other)?.1)
    }
}

impl Capture for EtcdCapture {
    fn keys(&self, keyspace: &str) -> io::Result<u64> {
        let keys = self.range(b"\0", b"\0", true)?.count as u64;
        if keyspace != SYSTEM || keys > SYSTEM_KEYS_LISTED {
            return Ok(keys);
        }
        Ok(self
            .range(b"\0", b"\0", false)?
            .kvs
            .iter()
            .filter(|kv| !destination::is_housekeeping(&kv.key))
            .count() as u64)
    }

    fn revision(&self) -> Option<i64> {
        Some(self.state.revision())
    }

    fn export(&self, _: &Request, committed: &[Bytes]) -> io::Result<Export> {
        let is_committed = |id: &&BranchId| committed.iter().any(|prefix| id.starts_with(prefix));
        let ids: Vec<_> = self.prepared.iter().filter(is_committed).cloned().collect();
        Ok(snapshot_file(self.reader.clone(), self.state.with_committed(&ids).map_err(io::Error::other)?))
    }

    fn has_prepared(&self) -> bool {
        !self.prepared.is_empty()
    }

    fn commit_decisions(&self) -> io::Result<Vec<Bytes>> {
        let (start, end) = transaction_service::open_records();
        let records = self.range(start.as_bytes(), end.as_bytes(), false)?.kvs;
        let mut committed = Vec::new();
        for record in &records {
            committed.extend(
                transaction_service::committed_branches(&record.key, &record.value)?.map(Bytes::from),
            );
        }
        Ok(committed)
    }
}

impl Replay for EtcdReplay {
    fn machine(&mut self) -> &mut dyn ReplayedMachine {
        &mut self.0
    }

    fn capture(&self) -> io::Result<Box<dyn Capture>> {
        capture(&self.0.machine().reader())
    }

    fn trace(&mut self, key: &[u8], entry: &(Epoch, Content)) -> io::Result<Vec<Summary>> {
        self.0.machine_mut().set_watched(true);
        let (slot, entries) = (self.0.applied().next(), std::slice::from_ref(entry));
        let first = self.0.machine().revision() + 1;
        let mut output = self.0.execute(entries).map_err(io::Error::other)?;
        // A large deletion has too many events to report, so those of this key are read from history.
        if output.changes.events_omitted {
            let (reader, last) = (self.0.machine().reader(), self.0.machine().revision());
            let mut next = first.max(reader.compact_revision().map_err(io::Error::other)?);
            while next <= last {
                let page = reader.events(key, b"", next, last, usize::MAX).map_err(io::Error::other)?;
                output.changes.events.extend(page.events);
                next = page.next;
            }
        }
        let mut summaries = Vec::new();
        for changed in &output.changes.events {
            let Some(event) = changed.events.iter().find(|event| event.kv.key == key) else { continue };
            // Later commands that change nothing report the same revision.
            let writer = output.replies.iter().position(|reply| reply.revision == changed.revision);
            let user = writer.and_then(|reply| user_of(&proposal(slot, entries, &output, reply)?.1.caller));
            let verb = if event.kind == EventKind::Put { "put" } else { "delete" };
            summaries.push(Summary {
                action: format!("{verb} at revision {}", changed.revision),
                keys: 1,
                user,
                ..Summary::default()
            });
        }
        Ok(summaries)
    }
}

impl Summarizer<Machine> for RangeDeletions {
    fn after(
        &mut self,
        _: &Machine,
        first: Slot,
        entries: &[(Epoch, Content)],
        output: &Output<Machine>,
    ) -> Vec<Summary> {
        let summary = |(index, reply): (usize, &etcd_machine::Reply)| {
            let keys = match reply.result.as_ref().ok()? {
                Response::DeleteRange(response) => response.deleted,
                Response::Txn(response) => largest_deletion(&response.responses),
                _ => 0,
            };
            let keys = Some(keys as u64).filter(|keys| *keys > 1)?;
            let (summary, Proposal { caller, command, .. }) = proposal(first, entries, output, index)?;
            let action = match &command {
                etcd_machine::Command::DeleteRange(request) => describe(&request.key, &request.range_end),
                _ => "delete a range in a transaction".to_owned(),
            };
            (caller != Caller::Server || keys >= SERVER_KEYS_MIN).then(|| Summary {
                action,
                keys,
                user: user_of(&caller),
                ..summary
            })
        };
        output.replies.iter().enumerate().filter_map(summary).collect()
    }
}

fn capture(reader: &Reader) -> io::Result<Box<dyn Capture>> {
    let reader = reader.by(Caller::Server);
    let (state, prepared) = (reader.backup().map_err(io::Error::other)?, reader.prepared_branches());
    Ok(Box::new(EtcdCapture { reader, state, prepared: prepared.into_iter().map(|(id, _)| id).collect() }))
}

/// The command behind one of the replies, with its slot and time.
fn proposal(
    first: Slot,
    entries: &[(Epoch, Content)],
    output: &Output<Machine>,
    reply: usize,
) -> Option<(Summary, Proposal)> {
    let (index, executed) =
        output.executed.iter().enumerate().filter(|(_, it)| it.outcome == Outcome::Done).nth(reply)?;
    let (_, Content::Commands(payload)) = entries.get((executed.slot.0 - first.0) as usize)? else {
        return None;
    };
    let batch = Batch::from_bytes(payload.clone()).ok()?;
    let position = output.executed[..index].iter().filter(|earlier| earlier.slot == executed.slot).count();
    let proposal = Proposal::from_bytes(batch.commands.get(position)?.body.clone()).ok()?;
    Some((Summary { slot: executed.slot, time: batch.wall, ..Summary::default() }, proposal))
}

fn largest_deletion(responses: &[ResponseOp]) -> i64 {
    let deleted = |response: &ResponseOp| match response {
        ResponseOp::DeleteRange(_, response) => response.deleted,
        ResponseOp::Txn(response) => largest_deletion(&response.responses),
        ResponseOp::Range(..) | ResponseOp::Put(..) => 0,
    };
    responses.iter().map(deleted).max().unwrap_or(0)
}

fn describe(key: &Bytes, range_end: &Bytes) -> String {
    const SHOWN_BYTES: usize = 100;
    let show = |key: &[u8]| key[..key.len().min(SHOWN_BYTES)].escape_ascii().to_string();
    match KeyRange::new(key, range_end) {
        KeyRange::From(start) if start == b"\0"[..] => "delete all keys".to_owned(),
        KeyRange::Between(start, end) => format!("delete from \"{}\" to \"{}\"", show(&start), show(&end)),
        _ => format!("delete from \"{}\"", show(key)),
    }
}

fn user_of(caller: &Caller) -> Option<String> {
    match caller {
        Caller::User { name, .. } => Some(name.to_string()),
        Caller::Nobody | Caller::Server => None,
    }
}
