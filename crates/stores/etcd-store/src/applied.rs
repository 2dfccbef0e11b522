//! The result of a proposal.

use types::Slot;

/// A command's own outcome (etcd's answer or refusal) and the store revision after it.
#[derive(Clone, Debug)]
pub struct Applied {
    /// What the state machine answered.
    pub result: Result<etcd_machine::Response, etcd_machine::KvError>,
    /// The store revision after the command.
    pub revision: etcd_machine::Revision,
    /// Where in the log it stands.
    pub slot: Slot,
}

impl Applied {
    pub(crate) fn is_locked(&self) -> bool {
        matches!(self.result, Err(etcd_machine::KvError::Locked))
    }
}
