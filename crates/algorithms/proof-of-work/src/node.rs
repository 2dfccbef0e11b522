//! A full node: a chain, a mempool, and the exchange of blocks and transactions with peers.
//!
//! ```text
//!   a miner ──Blocks──▶ all            the usual way
//!   a node ──Tip──▶ a peer ──GetBlocks──▶ the node ──Blocks──▶ the peer       whatever was lost
//! ```
//!
//! Every node can reach every other, so nothing is relayed. A block whose parent is unknown is not kept: it comes again with
//! the answer to `GetBlocks`.

use std::collections::VecDeque;

use types::{NodeId, WallTime, planted};

use crate::mempool::Mempool;
use crate::{Block, BlockError, Chain, Hash, Rules, Template, TipChange, Transaction};

/// One node of the network.
#[derive(Clone, Debug)]
pub struct Node {
    id: NodeId,
    chain: Chain,
    mempool: Mempool,
    outputs: VecDeque<Output>,
}

/// What nodes send each other. Any message may be lost, repeated or reordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Consecutive blocks, parents first.
    Blocks(Vec<Block>),
    /// A transaction that waits for a block.
    Transaction(Transaction),
    /// The last block of the sender's best chain.
    Tip(Hash),
    /// Asks for the best chain above the first of these blocks that is on it.
    GetBlocks(Vec<Hash>),
}

/// What the driver has to do or may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a message to one peer.
    Send(NodeId, Message),
    /// Send a message to all peers.
    Broadcast(Message),
    /// Store a new block, to [`restore`](Node::restore) it after a restart. Nothing waits for the write.
    Store(Block),
    /// The best chain has changed.
    TipChanged(TipChange),
    /// A block was invalid.
    Rejected(Hash, BlockError),
    /// An attacker has taken a step.
    Attack(AttackStep),
}

/// A step of an attacking [`Miner`](crate::Miner).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttackStep {
    /// It has sent the payment that it means to reverse.
    Paid(Transaction),
    /// It has published so many withheld blocks.
    Published(usize),
    /// It has abandoned its withheld blocks.
    GaveUp,
}

/// The most blocks in an answer to `GetBlocks`. The receiver of so many asks for more.
pub(crate) const BATCH_BLOCKS: usize = 32;

impl Node {
    /// A node that knows only the genesis block. The rewards of its blocks go to `id`.
    pub fn new(rules: Rules, id: NodeId) -> Node {
        Node { id, chain: Chain::new(rules), mempool: Mempool::default(), outputs: VecDeque::new() }
    }

    /// Gives it a bug.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.chain.bugs.planted = Some(bug);
    }

    /// Adds stored blocks, in the order in which they were stored, without any output. Those that are invalid now are skipped.
    pub fn restore(&mut self, now: WallTime, blocks: &[Block]) {
        for block in blocks {
            if let Ok(Some(change)) = self.chain.add(now, block) {
                self.update_mempool(&change);
            }
        }
    }

    /// Takes a message from a peer.
    pub fn handle_message(&mut self, now: WallTime, from: NodeId, message: Message) {
        match message {
            Message::Blocks(blocks) => self.on_blocks(now, from, &blocks),
            Message::Transaction(transaction) => drop(self.admit(transaction)),
            Message::Tip(tip) if self.chain.contains(tip) => {}
            Message::Tip(_) => self.request_blocks(from, None),
            Message::GetBlocks(locator) => self.on_get_blocks(from, &locator),
        }
    }

    /// Tells a peer of the tip and the waiting transactions. The driver calls it periodically, for each peer in turn.
    pub fn announce_to(&mut self, peer: NodeId) {
        self.emit(Output::Send(peer, Message::Tip(self.chain.tip().hash())));
        for transaction in self.mempool.select(self.chain.ledger()) {
            self.emit(Output::Send(peer, Message::Transaction(transaction)));
        }
    }

    /// Takes a client's transaction and broadcasts it.
    ///
    /// Returns `false` if the sender does not own the coin, a waiting transaction spends it, or the mempool is full.
    pub fn submit(&mut self, transaction: Transaction) -> bool {
        let is_admitted = self.admit(transaction);
        if is_admitted {
            self.emit(Output::Broadcast(Message::Transaction(transaction)));
        }
        is_admitted
    }

    /// Adds and broadcasts consecutive blocks that this node's miner has found.
    pub fn publish(&mut self, now: WallTime, blocks: Vec<Block>) {
        let are_valid = blocks.iter().try_for_each(|block| self.accept(now, block)).is_ok();
        planted!(NeverBroadcastsBlocks in self.chain.bugs => return);
        if are_valid {
            self.emit(Output::Broadcast(Message::Blocks(blocks)));
        }
    }

    /// The next thing to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// The next block on the best chain, with the waiting transactions.
    pub fn template(&self, now: WallTime) -> Template {
        self.chain.template(now, self.id, self.mempool.select(self.chain.ledger()))
    }

    /// The owner of its rewards.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Its blocks and its ledger.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    pub(crate) fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    fn on_blocks(&mut self, now: WallTime, from: NodeId, blocks: &[Block]) {
        match blocks.iter().try_for_each(|block| self.accept(now, block)) {
            Ok(()) if blocks.len() == BATCH_BLOCKS => self.request_blocks(from, blocks.last()),
            Err(BlockError::UnknownParent) => self.request_blocks(from, None),
            Ok(()) | Err(_) => {}
        }
    }

    fn on_get_blocks(&mut self, from: NodeId, locator: &[Hash]) {
        let blocks: Vec<Block> = self.chain.best_after(locator).iter().take(BATCH_BLOCKS).cloned().collect();
        if !blocks.is_empty() {
            self.emit(Output::Send(from, Message::Blocks(blocks)));
        }
    }

    /// `after` is the last block of a batch. Our locator need not have it: its branch may still have less work than ours.
    fn request_blocks(&mut self, peer: NodeId, after: Option<&Block>) {
        planted!(NeverFetchesBlocks in self.chain.bugs => return);
        let locator = after.map(Block::hash).into_iter().chain(self.chain.locator()).collect();
        self.emit(Output::Send(peer, Message::GetBlocks(locator)));
    }

    fn accept(&mut self, now: WallTime, block: &Block) -> Result<(), BlockError> {
        if self.chain.contains(block.hash()) {
            return Ok(());
        }
        let change = self.chain.add(now, block).inspect_err(|error| {
            if *error != BlockError::UnknownParent {
                self.emit(Output::Rejected(block.hash(), *error));
            }
        })?;
        self.emit(Output::Store(block.clone()));
        if let Some(change) = change {
            self.update_mempool(&change);
            self.emit(Output::TipChanged(change));
        }
        Ok(())
    }

    fn admit(&mut self, transaction: Transaction) -> bool {
        let ledger = self.chain.ledger();
        ledger.allows(&transaction) && self.mempool.insert(transaction, ledger)
    }

    fn update_mempool(&mut self, change: &TipChange) {
        for transaction in change.disconnected.iter().flat_map(Block::transactions) {
            planted!(DropsDisconnectedTransactions in self.chain.bugs => break);
            self.mempool.insert(*transaction, self.chain.ledger());
        }
        for transaction in change.connected.iter().flat_map(Block::transactions) {
            self.mempool.remove(transaction.coin);
        }
    }
}
