//! Anti-entropy: a node compares its Merkle tree with each peer's in turn, and pulls the rows that differ.
//!
//! ```text
//!   ListHashes(root) ──▶ ListHashes(differing ranges)… ──▶ ListKeys(differing leaves) ──▶ Pull(differing keys)
//! ```
//!
//! The search is depth-first with one question open at a time, so its memory and its messages are bounded however much
//! differs. The peer keeps no state. Rows flow one way; the peer's own round brings them the other way.

use std::collections::VecDeque;

use bytes::Bytes;
use types::{NodeId, Time, planted};

use crate::config::{KEY_BYTES_MAX, PAGE_ROWS, transit_time};
use crate::joining::{self, Source};
use crate::journal::StoreError;
use crate::local::Local;
use crate::message::{Body, RangeHash, Row, Sender, Version};
use crate::tree::Range;

/// How many ranges one question expands.
const RANGES_PER_QUESTION: usize = 16;

#[derive(Default)]
pub(crate) struct Repair {
    round: Option<Round>,
    last_peer: Option<NodeId>,
    /// The size of the latest page that arrived, even too late. The next one gets the time for as much.
    page_bytes: usize,
}

/// A comparison with one peer.
struct Round {
    peer: NodeId,
    /// Set if the round copies the partitions that this node is joining.
    source: Option<Source>,
    /// Of the open question.
    exchange: u64,
    deadline: Time,
    /// Differing inner ranges that have not been expanded, and those that the open question expands.
    ranges: Vec<Range>,
    expanding: Vec<Range>,
    /// Differing leaves, ascending, and the last key of them that has been listed.
    leaves: Vec<Range>,
    listed_upto: Option<Bytes>,
    /// Differing keys that have not been pulled.
    wanted: VecDeque<Bytes>,
}

impl Repair {
    pub fn tick(&mut self, local: &mut Local) -> Result<(), StoreError> {
        self.round.take_if(|round| round.deadline <= local.now.mono || !local.is_alive(round.peer));
        self.copy_next_source(local)?;
        planted!(NoAntiEntropy in local.bugs => return Ok(()));
        if self.round.is_some() {
            return Ok(());
        }
        let Some(peer) = next_peer(local, self.last_peer.unwrap_or(local.id)) else { return Ok(()) };
        self.last_peer = Some(peer);
        self.ask(local, Round::new(peer, None))
    }

    /// Starts a round for `joining` if one is needed, in place of an ordinary one.
    pub fn copy_next_source(&mut self, local: &mut Local) -> Result<(), StoreError> {
        let is_copying = self.round.as_ref().is_some_and(|round| round.source.is_some());
        match joining::next_source(local) {
            Some(source) if !is_copying => self.ask(local, Round::new(source.member, Some(source))),
            _ => Ok(()),
        }
    }

    pub fn on_hashes(
        &mut self,
        local: &mut Local,
        from: Sender,
        hashes: &[RangeHash],
    ) -> Result<(), StoreError> {
        let Some(mut round) = self.take_round(from) else { return Ok(()) };
        for &RangeHash { range, hash } in hashes {
            let homes = local.ring.homes(range.partition());
            let is_wanted = match round.source {
                Some(_) => local.joining.missing.contains(&range.partition()),
                None => homes.contains(&local.id) && homes.contains(&round.peer),
            };
            let differs = local.store.tree.summary(range).hash != hash;
            planted!(FullExchange in local.bugs => let differs = true);
            if is_wanted && differs && round.expanding.iter().any(|parent| range.is_child_of(*parent)) {
                if range.is_leaf() { &mut round.leaves } else { &mut round.ranges }.push(range);
            }
        }
        round.leaves.sort_unstable();
        self.ask(local, round)
    }

    pub fn on_keys(
        &mut self,
        local: &mut Local,
        from: Sender,
        keys: Vec<Version>,
        is_complete: bool,
    ) -> Result<(), StoreError> {
        let Some(mut round) = self.take_round(from) else { return Ok(()) };
        round.listed_upto = keys.last().filter(|_| !is_complete).map(|last| last.key.clone());
        if round.listed_upto.is_none() {
            round.leaves.clear();
        }
        for Version { key, digest } in keys {
            let differs = local.store.get(&key)?.is_none_or(|stored| stored.digest != digest);
            planted!(FullExchange in local.bugs => let differs = true);
            if key.len() <= KEY_BYTES_MAX && differs {
                round.wanted.push_back(key);
            }
        }
        self.ask(local, round)
    }

    pub fn on_pulled(
        &mut self,
        local: &mut Local,
        from: Sender,
        rows: &[Row],
        answered: u32,
    ) -> Result<(), StoreError> {
        self.page_bytes = rows.iter().map(|row| row.key.len() + row.record.size()).sum();
        let Some(mut round) = self.take_round(from) else { return Ok(()) };
        for row in rows {
            local.counters.rows_repaired += u64::from(local.merge(&row.key, &row.record)?);
        }
        round.wanted.drain(..round.wanted.len().min(answered as usize));
        self.ask(local, round)
    }

    fn take_round(&mut self, from: Sender) -> Option<Round> {
        self.round.take_if(|round| (round.peer, round.exchange) == (from.node, from.exchange))
    }

    /// Asks the round's next question, or ends it. A question waits for this node's disk, which paces a large repair.
    fn ask(&mut self, local: &mut Local, mut round: Round) -> Result<(), StoreError> {
        let Some(question) = round.next_question() else {
            local.counters.repair_rounds += 1;
            if let Some(source) = round.source {
                joining::on_copied(local, source)?;
            }
            return self.copy_next_source(local);
        };
        round.exchange = local.new_exchange();
        let answer_bytes = if round.wanted.is_empty() { 0 } else { self.page_bytes };
        round.deadline = local.deadline() + transit_time(answer_bytes);
        local.send(round.peer, round.exchange, question);
        self.round = Some(round);
        Ok(())
    }
}

impl Round {
    fn new(peer: NodeId, source: Option<Source>) -> Round {
        Round {
            peer,
            source,
            exchange: 0,
            deadline: Time::default(),
            ranges: vec![Range::ROOT],
            expanding: Vec::new(),
            leaves: Vec::new(),
            listed_upto: None,
            wanted: VecDeque::new(),
        }
    }

    fn next_question(&mut self) -> Option<Body> {
        if !self.wanted.is_empty() {
            return Some(Body::Pull { keys: self.wanted.iter().take(PAGE_ROWS).cloned().collect() });
        }
        if !self.leaves.is_empty() {
            return Some(Body::ListKeys { leaves: self.leaves.clone(), after: self.listed_upto.clone() });
        }
        self.expanding = self.ranges.split_off(self.ranges.len().saturating_sub(RANGES_PER_QUESTION));
        (!self.expanding.is_empty()).then(|| Body::ListHashes { ranges: self.expanding.clone() })
    }
}

/// The next live member after `previous`, in a circle, that is a home replica of a partition together with this node.
fn next_peer(local: &Local, previous: NodeId) -> Option<NodeId> {
    let members = local.ring.members();
    let (before, after) = members.split_at(members.partition_point(|member| *member <= previous));
    let shares_partition = |peer: &NodeId| {
        (0..=u8::MAX)
            .map(|partition| local.ring.homes(partition))
            .any(|homes| homes.contains(&local.id) && homes.contains(peer))
    };
    after
        .iter()
        .chain(before)
        .copied()
        .find(|peer| *peer != local.id && local.is_alive(*peer) && shares_partition(peer))
}

pub(crate) fn on_list_hashes(local: &mut Local, from: Sender, ranges: &[Range]) -> Result<(), StoreError> {
    let children =
        ranges.iter().take(RANGES_PER_QUESTION).flat_map(|range| local.store.tree.children(*range));
    let hashes = children.map(|(range, summary)| RangeHash { range, hash: summary.hash }).collect();
    local.send_now(from.node, from.exchange, Body::Hashes { hashes });
    Ok(())
}

pub(crate) fn on_list_keys(
    local: &mut Local,
    from: Sender,
    leaves: &[Range],
    after: Option<&Bytes>,
) -> Result<(), StoreError> {
    let mut keys = Vec::new();
    for leaf in leaves {
        keys.extend(local.store.versions(*leaf, after, PAGE_ROWS - keys.len())?);
        if keys.len() == PAGE_ROWS {
            break;
        }
    }
    let is_complete = keys.len() < PAGE_ROWS;
    local.send_now(from.node, from.exchange, Body::Keys { keys, is_complete });
    Ok(())
}

pub(crate) fn on_pull(local: &mut Local, from: Sender, keys: &[Bytes]) -> Result<(), StoreError> {
    let page = local.page(keys.iter().take(PAGE_ROWS))?;
    local.answer(from, Body::Pulled { rows: page.rows, answered: page.consumed as u32 });
    Ok(())
}
