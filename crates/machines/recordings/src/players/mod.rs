//! Applies a log to a machine, and describes what its clients see.
//!
//! The descriptions are stored, so they name no Rust type or field, and never change. If a machine's interface does, adapt its player.

mod kv;
mod redis;
mod znodes;

use bytes::Bytes;
use state_machine::{Applier, Content, Fatal, Output, StateMachine};
use types::Epoch;

pub use self::kv::Kv;
pub use self::redis::Redis;
pub use self::znodes::Znodes;
use crate::file::{Recorded, Recording};
use crate::scenarios::Scenario;

/// The clients of one kind of machine.
pub trait Player {
    type Machine: StateMachine;

    /// The name of the file with its recordings.
    const FILE: &'static str;

    /// A machine to which nothing was applied.
    fn empty() -> Applier<Self::Machine>;

    /// Connects to `machine`.
    fn new(machine: &Self::Machine) -> Self;

    /// The replies and events of one entry.
    fn describe(&mut self, output: &Output<Self::Machine>) -> Vec<String>;
}

/// Applies a scenario to an empty machine.
pub fn play<P: Player>(scenario: &Scenario) -> Result<Recording, Fatal> {
    let mut applier = P::empty();
    let mut player = P::new(applier.machine());
    let mut entries = Vec::new();
    for payload in &scenario.entries {
        let replies = player.describe(&apply(&mut applier, payload)?).join(" | ");
        entries.push(Recorded { payload: payload.clone(), digest: digest(&applier)? as u32, replies });
    }
    Ok(Recording { name: scenario.name.clone(), entries })
}

/// Applies the next entry.
pub fn apply<M: StateMachine>(applier: &mut Applier<M>, payload: &Bytes) -> Result<Output<M>, Fatal> {
    applier.apply(applier.applied().0.next(), &[(Epoch::of(1), Content::Commands(payload.clone()))])
}

/// The digest that replicas compare.
pub fn digest<M: StateMachine>(applier: &Applier<M>) -> Result<u128, Fatal> {
    Ok(applier.checkpoint()?.digest(|_| true)?.expect("it is not cancelled"))
}

fn list<T>(items: impl IntoIterator<Item = T>, describe: impl FnMut(T) -> String) -> String {
    format!("[{}]", items.into_iter().map(describe).collect::<Vec<_>>().join(", "))
}

fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}
