//! Detects a node that was started on an old copy of its files, which would bring deleted keys back and issue dots twice.
//!
//! Heartbeats tell the others how far a node's journal has durably come, and they store that. A process whose journal began
//! below it is told so. Until a member has checked this process, it is sent nothing else.
//!
//! A journal that a wipe has replaced is an old copy too. A heartbeat with another journal does not prove a wipe, because it may be a
//! late one from an earlier disk. So its sender is *probed* for the journal that it has now. A probe is a `ListHashes` without ranges,
//! which every release answers.

use std::collections::BTreeMap;

use types::{NodeId, wire_fields};

use crate::joining;
use crate::journal::{META, StoreError};
use crate::local::Local;
use crate::message::{Body, Heartbeat, RangeHash, Sender};
use crate::tree::Range;

const JOURNAL_ID: &[u8] = b"journal-id";
const PEERS: &[u8] = b"peer-journals";
const IS_ROLLED_BACK: &[u8] = b"rolled-back";

/// The id of a journal that is older than ids. A copy from that time gets the same one, and so is still compared.
const UNNAMED: u64 = 0;

pub(crate) struct RollbackCheck {
    journal: u64,
    /// Random. It is the exchange of all heartbeats of this process.
    process: u64,
    opened_at: u64,
    peers: BTreeMap<NodeId, PeerJournal>,
    pub is_rolled_back: bool,
}

/// What is known of another member's journal.
#[derive(Clone, PartialEq, Eq)]
struct PeerJournal {
    member: NodeId,
    journal: u64,
    process: u64,
    written: u64,
    /// Its journals from before it was wiped. They include `journal` from the answer to a probe until the next heartbeat.
    former: Vec<u64>,
}

wire_fields! { PeerJournal { member, journal, process, written, former } }

impl RollbackCheck {
    /// `opened_at` is the last write that the journal had before this process added to it.
    pub fn open(local: &mut Local, opened_at: u64) -> Result<RollbackCheck, StoreError> {
        let is_empty = local.store.total().rows == 0;
        let stored = &mut local.store.journal;
        // A crash may have left a new journal with its first records and no id.
        let new_id = if is_empty { local.rng.next_u64() } else { UNNAMED };
        let journal = stored.get(META, JOURNAL_ID)?.unwrap_or(new_id);
        stored.write_meta(JOURNAL_ID, &journal)?;
        let peers: Vec<PeerJournal> = stored.get(META, PEERS)?.unwrap_or_default();
        // Nobody has heard of an empty journal, and one that is in use has shown its rows already.
        if opened_at > 0 && local.store.last_row_write.0 == 0 {
            local.outbox.hold_until_checked();
        }
        Ok(RollbackCheck {
            journal,
            process: local.rng.next_u64(),
            opened_at,
            peers: peers.into_iter().map(|peer| (peer.member, peer)).collect(),
            is_rolled_back: stored.contains(META, IS_ROLLED_BACK)?,
        })
    }

    pub fn send_heartbeats(&self, local: &mut Local) {
        for &member in local.ring.clone().members() {
            self.send_heartbeat(local, member);
        }
    }

    pub fn send_heartbeat(&self, local: &mut Local, to: NodeId) {
        if to != local.id && local.is_alive(to) {
            let heartbeat = Heartbeat {
                journal: self.journal,
                opened_at: self.opened_at,
                // Storing a heartbeat is a write too. If it counted, idle members would never stop writing.
                written: local.store.last_row_write.0,
                ring: local.ring.digest(),
                joining: local.joining.missing.iter().copied().collect(),
            };
            local.send(to, self.process, Body::Heartbeat { heartbeat });
        }
    }

    pub fn on_heartbeat(
        &mut self,
        local: &mut Local,
        from: Sender,
        heartbeat: &Heartbeat,
    ) -> Result<(), StoreError> {
        let known = self.peers.get(&from.node);
        let is_rolled_back = known.is_some_and(|known| known.is_ahead_of(from, heartbeat));
        local.send_now(from.node, from.exchange, Body::Checked { is_rolled_back });
        if is_rolled_back {
            return Ok(());
        }
        joining::on_heartbeat(local, from.node, heartbeat);
        if let Some(known) = known
            && known.journal != heartbeat.journal
            && !known.is_replaced()
        {
            local.send_now(
                from.node,
                known.probe_exchange(self.process),
                Body::ListHashes { ranges: Vec::new() },
            );
            return Ok(());
        }
        let next = PeerJournal::after(known, from, heartbeat);
        if known == Some(&next) {
            return Ok(());
        }
        self.peers.insert(from.node, next);
        self.store_peers(local)
    }

    pub fn on_probe(&self, local: &mut Local, from: Sender) {
        local.answer(
            from,
            Body::Hashes { hashes: vec![RangeHash { range: Range::ROOT, hash: self.journal }] },
        );
    }

    /// Takes the answer to a probe, and ignores other hashes. An older release names no journal, which counts as a wipe.
    pub fn on_hashes(
        &mut self,
        local: &mut Local,
        from: Sender,
        hashes: &[RangeHash],
    ) -> Result<(), StoreError> {
        if let Some(known) = self.peers.get_mut(&from.node)
            && from.exchange == known.probe_exchange(self.process)
            && hashes.first().is_none_or(|current| current.hash != known.journal)
            && !known.is_replaced()
        {
            known.former.push(known.journal);
            return self.store_peers(local);
        }
        Ok(())
    }

    fn store_peers(&mut self, local: &mut Local) -> Result<(), StoreError> {
        self.peers.retain(|member, _| local.ring.contains(*member));
        local.store.journal.write_meta(PEERS, &self.peers.values().cloned().collect::<Vec<_>>())
    }

    pub fn on_checked(
        &mut self,
        local: &mut Local,
        from: Sender,
        is_rolled_back: bool,
    ) -> Result<(), StoreError> {
        if from.exchange != self.process || self.is_rolled_back {
            return Ok(());
        }
        if !is_rolled_back {
            local.outbox.mark_checked(from.node);
            return Ok(());
        }
        self.is_rolled_back = true;
        local.outbox.hold_until_checked();
        local.store.journal.write_meta(IS_ROLLED_BACK, &true)
    }
}

impl PeerJournal {
    /// It depends on the journal, so a matching answer was sent after that journal had been heard of.
    fn probe_exchange(&self, own_process: u64) -> u64 {
        own_process ^ self.journal
    }

    fn is_replaced(&self) -> bool {
        self.former.contains(&self.journal)
    }

    fn is_ahead_of(&self, from: Sender, heartbeat: &Heartbeat) -> bool {
        let has_restarted = self.journal == heartbeat.journal && self.process != from.exchange;
        (has_restarted && heartbeat.opened_at < self.written) || self.former.contains(&heartbeat.journal)
    }

    fn after(known: Option<&PeerJournal>, from: Sender, heartbeat: &Heartbeat) -> PeerJournal {
        let &Heartbeat { journal, mut written, .. } = heartbeat;
        let former = known.map(|known| known.former.clone()).unwrap_or_default();
        if let Some(known) = known.filter(|known| known.journal == journal) {
            written = written.max(known.written);
        }
        PeerJournal { member: from.node, journal, process: from.exchange, written, former }
    }
}
