//! A command that carries the requests of several clients.
//!
//! A command is not retried once its client has left (`NoRetryWithoutClient`). If one of several has left, the others still need to know
//! whether their requests ran. So a merged command is *withdrawn* instead: its further attempts carry the empty command under the same
//! number. Whichever of the two executes first excludes the other, and the machine's reply tells which one it was.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use state_machine::StateMachine;
use trace_spans::WriteTiming;

use crate::binding::encode_checked;
use crate::replies::{Applied, ProposeError};

/// A merged command that further clients can [join](crate::MachineHandle::join_round) while its round is open. It is encoded, numbered,
/// retried and answered once for all of them. If it is dropped without an answer, it may or may not be executed.
pub trait SharedCommand: Send + 'static {
    /// The machine that runs it.
    type Machine: StateMachine;

    /// The requests of all its clients, as one command. Asked once the round is closed.
    fn command(&self) -> &<Self::Machine as StateMachine>::Command;

    /// Its clients. Asked at the same time.
    fn clients(&self) -> Merged;

    /// Hands its clients the outcome. The replica's core waits for this, so it must not block.
    fn answer(self, outcome: Result<(<Self::Machine as StateMachine>::Reply, WriteTiming), ProposeError>);
}

/// A [`SharedCommand`] with its machine's type erased.
pub(crate) trait AnyShared: Any + Send {
    fn encode(&self) -> (Bytes, Merged);

    fn send(self: Box<Self>, outcome: Result<Applied, ProposeError>);
}

/// What a node must know of a merged command.
#[derive(Clone, Debug)]
pub struct Merged {
    /// How many clients wait for it. Batching and the queue count it as that many writes.
    pub requests: usize,
    /// Shared with those clients.
    pub withdrawal: Withdrawal,
    /// How long ago a hold first turned it away, if one has. It takes its place in the queue by that.
    pub held_up_for: Option<Duration>,
}

/// Lets each client of a merged command withdraw it.
#[derive(Clone, Debug, Default)]
pub struct Withdrawal(Arc<AtomicBool>);

impl<S: SharedCommand> AnyShared for S {
    fn encode(&self) -> (Bytes, Merged) {
        (encode_checked(self.command()), self.clients())
    }

    fn send(self: Box<Self>, outcome: Result<Applied, ProposeError>) {
        self.answer(outcome.and_then(|applied| {
            let timing = applied.timing;
            Ok((applied.into_reply()?, timing))
        }));
    }
}

impl Merged {
    /// For the request of one client.
    pub fn single() -> Merged {
        Merged { requests: 1, withdrawal: Withdrawal::default(), held_up_for: None }
    }
}

impl Withdrawal {
    /// From now on no attempt carries the command. One that is on its way may still execute.
    pub fn withdraw(&self) {
        self.0.store(true, Ordering::SeqCst);
    }

    /// Whether a client has called [`withdraw`](Self::withdraw).
    pub fn is_withdrawn(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}
