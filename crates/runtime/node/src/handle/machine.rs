//! The part of a node's handle that knows the type of its machine.

use std::fmt;
use std::ops::Deref;
use std::time::Duration;

use state_machine::StateMachine;
use types::Slot;

use super::Handle;
use crate::binding::encode_checked;
use crate::merged::{Merged, SharedCommand};
use crate::replies::ProposeError;

/// Commands and reads of a node's machine. It dereferences to the node's [`Handle`].
pub struct MachineHandle<M: StateMachine> {
    node: Handle,
    reader: M::Reader,
}

impl<M: StateMachine> MachineHandle<M> {
    pub(crate) fn new(node: Handle, reader: M::Reader) -> MachineHandle<M> {
        MachineHandle { node, reader }
    }

    /// Replicates a command and waits until this node has applied it. Returns the slot of its entry, and its reply.
    ///
    /// # Errors
    /// [`ProposeError`]; only `NoLeader`, `Busy` and `ReadOnly` mean that it had no effect.
    pub fn propose<'a>(
        &'a self,
        command: &M::Command,
        timeout: Duration,
    ) -> impl Future<Output = Result<(Slot, M::Reply), ProposeError>> + use<'a, M> {
        self.propose_for(command, None, timeout)
    }

    /// As [`propose`](Self::propose), for a command that carries the requests of the `merged` clients. If it was withdrawn in time, the reply
    /// is the machine's to the empty command.
    ///
    /// # Errors
    /// [`ProposeError`].
    pub fn propose_for<'a>(
        &'a self,
        command: &M::Command,
        merged: Option<Merged>,
        timeout: Duration,
    ) -> impl Future<Output = Result<(Slot, M::Reply), ProposeError>> + use<'a, M> {
        let (node, body) = (&self.node, encode_checked(command));
        let is_deferred = node.defers_writes() && !M::is_local(command);
        let is_refused = node.is_read_only() && !M::is_local(command);
        async move {
            if is_deferred && !is_refused && !node.await_logged_writes(timeout).await {
                return Err(ProposeError::NoLeader);
            }
            if is_refused || is_deferred && node.is_read_only() {
                return Err(ProposeError::ReadOnly);
            }
            let applied = node.propose_encoded(body, merged, timeout).await?;
            Ok((applied.slot, applied.into_reply()?))
        }
    }

    /// Adds a client's request of about `bytes` to the open round. It is offered to some of the round's commands until `append` returns the
    /// client's seat in one. Otherwise `start` makes a new command. Both run under the round's lock.
    ///
    /// `None` if this node defers or refuses writes now; [`propose`](Self::propose) then waits, or says why.
    pub fn join_round<S: SharedCommand<Machine = M>, Seat>(
        &self,
        bytes: usize,
        timeout: Duration,
        append: impl FnMut(&mut S) -> Option<Seat>,
        start: impl FnOnce() -> (S, Seat),
    ) -> Option<Seat> {
        let node = &self.node;
        if node.defers_writes() || node.is_read_only() || node.refuses() {
            return None;
        }
        Some(node.open_round.join(&node.port, bytes, timeout, append, start))
    }

    /// Reads the state as this node has applied it. Call [`read_barrier`](Handle::read_barrier) first for a linearizable read.
    pub fn reader(&self) -> &M::Reader {
        &self.reader
    }
}

impl<M: StateMachine> Deref for MachineHandle<M> {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.node
    }
}

impl<M: StateMachine> Clone for MachineHandle<M> {
    fn clone(&self) -> Self {
        MachineHandle { node: self.node.clone(), reader: self.reader.clone() }
    }
}

impl<M: StateMachine> fmt::Debug for MachineHandle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}
