//! Finds the outcome of a client's batch in the log, after its proposal was dropped or has timed out.
//!
//! The node forgets such a proposal, so that it is not retried. An attempt that is in the log may commit all the same, and this replica
//! applies it like any other entry.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use redis_machine::{Batch, ClientId, Machine, Outcome, Request};
use state_machine::{Content, Output};
use types::sync::lock;
use types::{Epoch, Wire};

type Found = Option<Box<(Batch, Outcome)>>;

/// The clients whose batches one replica looks out for. Two of these are equal if they are of the same run of a replica.
#[derive(Clone, Debug, Default)]
pub struct Outcomes(Arc<Mutex<BTreeMap<ClientId, Found>>>);

/// Keeps a client's latest batch that may have popped or blocked, until it is dropped.
#[derive(Debug)]
pub struct OutcomeWatch {
    outcomes: Outcomes,
    client: ClientId,
}

impl Outcomes {
    /// Call it before the batch is proposed. A client can have one watch at a time.
    pub fn watch(&self, client: ClientId) -> OutcomeWatch {
        lock(&self.0).insert(client, None);
        OutcomeWatch { outcomes: self.clone(), client }
    }

    pub(crate) fn note_applied(&self, entries: &[(Epoch, Content)], output: &Output<Machine>) {
        // The entries are decoded a second time, which most are spared.
        if lock(&self.0).is_empty() || !output.replies.iter().any(may_be_of_pop) {
            return;
        }
        let payloads = entries.iter().filter_map(|(_, content)| match content {
            Content::Commands(payload) => types::Batch::from_bytes(payload.clone()).ok(),
            Content::Nothing | Content::Membership(_) => None,
        });
        let commands = payloads.flat_map(|payload| payload.commands).zip(&output.executed);
        let done = commands.filter(|(_, executed)| executed.outcome == state_machine::Outcome::Done);
        for ((command, _), outcome) in done.zip(&output.replies) {
            if may_be_of_pop(outcome)
                && let Ok(Request::Batch(batch)) = Request::from_bytes(command.body)
                && let Some(found) = lock(&self.0).get_mut(&batch.client)
            {
                *found = Some(Box::new((batch, outcome.clone())));
            }
        }
    }
}

impl PartialEq for Outcomes {
    fn eq(&self, other: &Outcomes) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl OutcomeWatch {
    /// The batch and its outcome, if the replica has applied it by now.
    pub fn finish(self) -> Option<(Batch, Outcome)> {
        let found = lock(&self.outcomes.0).get_mut(&self.client)?.take()?;
        Some(*found)
    }
}

impl Drop for OutcomeWatch {
    fn drop(&mut self) {
        lock(&self.outcomes.0).remove(&self.client);
    }
}

/// A blocking pop waits, or answers with an array.
fn may_be_of_pop(outcome: &Outcome) -> bool {
    let mut starts = std::iter::once(&0).chain(&outcome.ends);
    outcome.blocked_ms.is_some() || starts.any(|start| outcome.replies.get(*start) == Some(&b'*'))
}
