//! Nakamoto consensus as a pure core: mining, retargeting, the chain with the most work, and reorganisation.
//!
//! ```text
//!   genesis ── a1 ── a2 ── a3            the best chain until b4 arrives
//!               └─── b2 ── b3 ── b4      more work: a3 and a2 are disconnected, b2 to b4 are connected
//! ```
//!
//! A [`Chain`] validates blocks and keeps the [`Ledger`] of the branch with the most work. A [`Node`] adds a mempool and the
//! exchange of blocks with peers. A [`Miner`] decides what a node mines on and when it publishes: at once, or as an attacker.
//! None has a clock or a socket. The driver decides when a block is found, and [`Template::solve`] then searches for its nonce.
//!
//! Invariants, which the simulator checks:
//!
//! - `ValidChain`: every block of a best chain has the prescribed difficulty, meets it, and spends only unspent coins.
//! - `MostWork`: a node's tip has the most work of the valid blocks that it knows, and is the first seen of its equals.
//! - `Ledger`: a node's unspent coins are those of its best chain, whatever reorganisations led to it.
//! - `Agreement`: without faults or an attacker, no two nodes ever have different blocks at the chosen depth.
//! - `Convergence`: once faults have ended, all running nodes reach the same tip.
//! - `Inclusion`: the coin of a transaction that a running node has accepted does not stay unspent.
//!
//! Nothing is ever final. [`analysis`] has the exact chances of the two attacks.
//!
//! Not here: signatures, amounts, fees, scripts and peer discovery.
//!
//! # Source
//! Nakamoto, "Bitcoin: A Peer-to-Peer Electronic Cash System", 2008. Eyal and Sirer, "Majority is not Enough", 2014.

pub mod analysis;
mod block;
mod chain;
mod hash;
mod ledger;
mod mempool;
mod miner;
mod node;
mod planted;
mod rules;
#[cfg(test)]
mod tests;

pub use block::{Block, Header, Template, Transaction};
pub use chain::{Chain, TipChange};
pub use hash::Hash;
pub use ledger::Ledger;
pub use miner::{Miner, Strategy};
pub use node::{AttackStep, Message, Node, Output};
#[cfg(development)]
pub use planted::Planted;
pub use rules::{BlockError, Rules};
