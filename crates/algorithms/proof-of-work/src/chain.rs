//! The tree of blocks, and its branch with the most work.

use std::collections::BTreeMap;

use types::{NodeId, WallTime, planted};

use crate::planted::Bugs;
use crate::{Block, BlockError, Hash, Header, Ledger, Rules, Template, Transaction};

/// All blocks that a node knows, and the ledger of its best chain.
///
/// A block's header is checked when it arrives, and its transactions when its branch becomes the best.
#[derive(Clone, Debug)]
pub struct Chain {
    rules: Rules,
    entries: BTreeMap<Hash, Entry>,
    /// The best chain, indexed by height.
    best: Vec<Block>,
    ledger: Ledger,
    pub(crate) bugs: Bugs,
}

#[derive(Clone, Debug)]
struct Entry {
    block: Block,
    /// The sum of the difficulties from height 1 to this block.
    work: u128,
}

/// How the best chain has changed. Both lists start just above the fork point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TipChange {
    /// The blocks that have left it. If there are any, the change is a reorganisation.
    pub disconnected: Vec<Block>,
    /// The blocks that have joined it. The last is the new tip.
    pub connected: Vec<Block>,
}

/// A locator lists this many blocks one by one before its steps begin to double.
const LOCATOR_DENSE_BLOCKS: usize = 8;

impl Chain {
    /// A chain that has only the genesis block.
    ///
    /// # Panics
    /// If the retarget period or the initial difficulty is 0.
    pub fn new(rules: Rules) -> Chain {
        assert!(rules.retarget_period > 0 && rules.initial_difficulty > 0, "invalid rules: {rules:?}");
        let genesis = rules.genesis();
        Chain {
            rules,
            entries: BTreeMap::from([(genesis.hash(), Entry { block: genesis.clone(), work: 0 })]),
            best: vec![genesis],
            ledger: Ledger::new(&rules),
            bugs: Bugs::default(),
        }
    }

    /// Adds a block, and switches to its branch if that now has the most work. A known block changes nothing.
    ///
    /// # Errors
    /// The block or its branch is invalid, or its parent is unknown. Nothing has changed.
    pub fn add(&mut self, now: WallTime, block: &Block) -> Result<Option<TipChange>, BlockError> {
        if self.contains(block.hash()) {
            return Ok(None);
        }
        let parent = self.entries.get(&block.header().parent).ok_or(BlockError::UnknownParent)?;
        self.check_header(now, block, &parent.block)?;
        let entry = Entry { block: block.clone(), work: parent.work + u128::from(block.header().difficulty) };
        let change = self.is_better(&entry).then(|| self.switch_to(block)).transpose()?;
        self.entries.insert(block.hash(), entry);
        Ok(change)
    }

    /// The next block on the tip.
    pub fn template(&self, now: WallTime, miner: NodeId, transactions: Vec<Transaction>) -> Template {
        let tip = self.tip();
        let header = Header {
            parent: tip.hash(),
            height: tip.height() + 1,
            time: now.max(WallTime(self.median_time(tip).0 + 1)),
            difficulty: self.next_difficulty(),
            miner,
        };
        Template { header, transactions }
    }

    /// The difficulty of the next block on the tip.
    pub fn next_difficulty(&self) -> u64 {
        self.difficulty_after(self.tip())
    }

    /// The last block of the best chain.
    pub fn tip(&self) -> &Block {
        &self.best[self.best.len() - 1]
    }

    /// The best chain, indexed by height.
    pub fn best(&self) -> &[Block] {
        &self.best
    }

    /// The work of the best chain.
    pub fn work(&self) -> u128 {
        self.entries[&self.tip().hash()].work
    }

    /// The work of the chain that ends in this block, if it is known.
    pub fn work_of(&self, block: Hash) -> Option<u128> {
        self.entries.get(&block).map(|entry| entry.work)
    }

    /// Whether the block is known, on whichever branch.
    pub fn contains(&self, block: Hash) -> bool {
        self.entries.contains_key(&block)
    }

    /// The unspent coins of the best chain.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The number of blocks of the best chain from the one that holds the transaction to the tip; 0 if none holds it.
    pub fn confirmations(&self, transaction: &Transaction) -> u64 {
        let depth = self.best.iter().rev().position(|block| block.transactions().contains(transaction));
        depth.map_or(0, |depth| depth as u64 + 1)
    }

    /// Blocks of the best chain, from the tip backwards in growing steps, among which a peer can find a common ancestor.
    pub(crate) fn locator(&self) -> Vec<Hash> {
        let mut locator = Vec::new();
        let (mut height, mut step) = (self.best.len() - 1, 1);
        while height > 0 {
            locator.push(self.best[height].hash());
            if locator.len() >= LOCATOR_DENSE_BLOCKS {
                step *= 2;
            }
            height = height.saturating_sub(step);
        }
        locator
    }

    /// The best chain above the first block of `locator` that is on it, or else above the genesis block.
    pub(crate) fn best_after(&self, locator: &[Hash]) -> &[Block] {
        let mut known = locator.iter().filter_map(|hash| Some(&self.entries.get(hash)?.block));
        let common_height = known.find(|block| self.is_on_best(block)).map_or(0, Block::height);
        &self.best[common_height as usize + 1..]
    }

    fn check_header(&self, now: WallTime, block: &Block, parent: &Block) -> Result<(), BlockError> {
        let Header { height, time, difficulty, .. } = *block.header();
        let has_proof = block.hash().meets(difficulty);
        planted!(SkipsProofCheck in self.bugs => let has_proof = true);
        if !has_proof {
            return Err(BlockError::InsufficientWork);
        }
        if height != parent.height() + 1 {
            return Err(BlockError::WrongHeight { found: height, expected: parent.height() + 1 });
        }
        let expected = self.difficulty_after(parent);
        planted!(TrustsClaimedDifficulty in self.bugs => let expected = difficulty);
        if difficulty != expected {
            return Err(BlockError::WrongDifficulty { found: difficulty, expected });
        }
        if time <= self.median_time(parent) {
            return Err(BlockError::TooEarly);
        }
        if time > self.rules.time_max(now) {
            return Err(BlockError::InTheFuture);
        }
        if block.transactions().len() > Rules::TRANSACTIONS_MAX {
            return Err(BlockError::TooManyTransactions { found: block.transactions().len() });
        }
        Ok(())
    }

    /// A period is timed from the last block of the period before, so that no interval goes unmeasured.
    fn difficulty_after(&self, parent: &Block) -> u64 {
        let Header { height, time, difficulty, .. } = *parent.header();
        let period = self.rules.retarget_period;
        planted!(NeverRetargets in self.bugs => return difficulty);
        if !height.is_multiple_of(period) {
            return difficulty;
        }
        let start = self.ancestry(parent).nth(period as usize);
        start.map_or(difficulty, |start| self.rules.retarget(difficulty, start.header().time, time))
    }

    fn median_time(&self, block: &Block) -> WallTime {
        let recent = self.ancestry(block).take(Rules::MEDIAN_TIME_BLOCKS);
        let mut times: Vec<WallTime> = recent.map(|block| block.header().time).collect();
        times.sort();
        times[times.len() / 2]
    }

    /// The block, its parent, and so on to the genesis block.
    fn ancestry<'a>(&'a self, block: &'a Block) -> impl Iterator<Item = &'a Block> {
        std::iter::successors(Some(block), |block| Some(&self.entries.get(&block.header().parent)?.block))
    }

    fn is_on_best(&self, block: &Block) -> bool {
        self.best.get(block.height() as usize) == Some(block)
    }

    /// On a tie the chain that was seen first stays.
    fn is_better(&self, entry: &Entry) -> bool {
        planted!(LongestChainWins in self.bugs => return entry.block.height() > self.tip().height());
        planted!(LastSeenWinsTie in self.bugs => return entry.work >= self.work());
        entry.work > self.work()
    }

    /// Makes the branch of `tip` the best chain, or leaves the old one if a transaction of the branch is invalid.
    fn switch_to(&mut self, tip: &Block) -> Result<TipChange, BlockError> {
        let mut connected: Vec<Block> =
            self.ancestry(tip).take_while(|block| !self.is_on_best(block)).cloned().collect();
        connected.reverse();
        let fork_height = connected[0].height() - 1;
        let disconnected = self.disconnect_above(fork_height);
        if let Err(error) = self.connect_all(&connected) {
            self.disconnect_above(fork_height);
            self.connect_all(&disconnected).expect("these blocks were connected before");
            return Err(error);
        }
        Ok(TipChange { disconnected, connected })
    }

    fn disconnect_above(&mut self, height: u64) -> Vec<Block> {
        let disconnected = self.best.split_off(height as usize + 1);
        for block in disconnected.iter().rev() {
            planted!(KeepsStaleRewards in self.bugs => {
                self.ledger.undo(block.transactions());
                continue;
            });
            self.ledger.remove(block.hash());
            self.ledger.undo(block.transactions());
        }
        disconnected
    }

    /// Connects the blocks before the first invalid one.
    fn connect_all(&mut self, blocks: &[Block]) -> Result<(), BlockError> {
        for block in blocks {
            for (position, transaction) in block.transactions().iter().enumerate() {
                let is_spendable = self.ledger.allows(transaction);
                planted!(SkipsSpentCheck in self.bugs => let is_spendable = true);
                if !is_spendable {
                    self.ledger.undo(&block.transactions()[..position]);
                    return Err(BlockError::UnspendableCoin { coin: transaction.coin });
                }
                self.ledger.apply(transaction);
            }
            self.ledger.insert(block.hash(), block.header().miner);
            self.best.push(block.clone());
        }
        Ok(())
    }
}
