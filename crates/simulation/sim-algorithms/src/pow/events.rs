//! What a trace shows of blocks, chains and attacks.

use event_schema::{Details, Kind};
use proof_of_work::{AttackStep, Block, BlockError, Chain, Hash, Message, Strategy, TipChange, Transaction};
use types::NodeId;

use super::Env;
use crate::environment::Traced;

impl Traced for Message {
    fn details(&self) -> Details {
        match self {
            Message::Blocks(blocks) => Details::named("Blocks")
                .field("count", blocks.len() as u64)
                .field("hash", blocks.last().map(|block| block.hash().to_string()))
                .field("height", blocks.last().map(Block::height)),
            Message::Transaction(transaction) => transaction_details("Transaction", transaction),
            Message::Tip(hash) => Details::named("Tip").field("hash", hash.to_string()),
            Message::GetBlocks(locator) => {
                Details::named("GetBlocks").field("after", locator.first().map(Hash::to_string))
            }
        }
    }
}

pub(super) fn role(env: &mut Env, node: NodeId, strategy: Strategy, is_seller: bool) {
    let role = match strategy {
        Strategy::Honest if is_seller => "seller",
        Strategy::Honest => "miner",
        Strategy::DoubleSpend { .. } => "double-spender",
        Strategy::Selfish => "selfish-miner",
    };
    env.record(node, Kind::Role, || Details::named(role));
}

/// `holds` names the transaction of a double spend that is in the block.
pub(super) fn found(
    env: &mut Env,
    node: NodeId,
    block: &Block,
    is_withheld: bool,
    holds: Option<&'static str>,
) {
    env.cause = env.record(node, extension("block"), || {
        let details = block_details(if is_withheld { "withheld" } else { "mined" }, block);
        match holds {
            Some(holds) => details.field("holds", holds),
            None => details,
        }
    });
}

pub(super) fn forged(env: &mut Env, node: NodeId, block: &Block, flaw: &'static str) {
    env.cause =
        env.record(node, Kind::Byzantine, || block_details("forged block", block).field("flaw", flaw));
}

pub(super) fn rejected(env: &mut Env, node: NodeId, hash: Hash, error: BlockError) {
    env.record(node, extension("rejected"), || {
        Details::named(error.to_string()).field("hash", hash.to_string())
    });
}

pub(super) fn restored(env: &mut Env, node: NodeId, chain: &Chain) {
    env.record(node, Kind::State, || tip_details(chain, chain.tip(), 0, 0));
}

pub(super) fn tip_change(env: &mut Env, node: NodeId, chain: &Chain, change: &TipChange) {
    let TipChange { disconnected, connected } = change;
    let tip = connected.last().unwrap_or(chain.tip());
    env.record(node, Kind::State, || tip_details(chain, tip, disconnected.len(), connected.len()));
}

pub(super) fn payment(env: &mut Env, node: NodeId, payment: &Transaction) {
    env.cause = env.record(node, Kind::Invoke, || transaction_details("Pay", payment));
}

pub(super) fn payment_answered(env: &mut Env, node: NodeId, is_accepted: bool) {
    env.record(node, Kind::Return, || Details::named(if is_accepted { "Accepted" } else { "Refused" }));
}

pub(super) fn attack_step(env: &mut Env, node: NodeId, step: AttackStep) {
    env.cause = env.record(node, extension("attack"), || match step {
        AttackStep::Paid(payment) => transaction_details("paid", &payment),
        AttackStep::Published(count) => Details::named("published").field("blocks", count as u64),
        AttackStep::GaveUp => Details::named("gave-up"),
    });
}

/// A step of the seller.
pub(super) fn sale(env: &mut Env, node: NodeId, step: &'static str) {
    env.cause = env.record(node, extension("attack"), || Details::named(step));
}

fn extension(name: &'static str) -> Kind {
    Kind::Extension(name.into())
}

fn block_details(name: &'static str, block: &Block) -> Details {
    Details::named(name)
        .field("hash", block.hash().to_string())
        .field("parent", block.header().parent.to_string())
        .field("height", block.height())
        .field("difficulty", block.header().difficulty)
        .field("transactions", block.transactions().len() as u64)
}

fn tip_details(chain: &Chain, tip: &Block, disconnected: usize, connected: usize) -> Details {
    Details::named(if disconnected > 0 { "reorganisation" } else { "tip" })
        .field("tip", tip.hash().to_string())
        .field("height", tip.height())
        .field("work", chain.work_of(tip.hash()).and_then(|work| u64::try_from(work).ok()))
        .field("disconnected", disconnected as u64)
        .field("connected", connected as u64)
}

fn transaction_details(name: &'static str, transaction: &Transaction) -> Details {
    Details::named(name).field("coin", transaction.coin.to_string()).field("to", transaction.to)
}
