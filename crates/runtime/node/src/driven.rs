//! The bounds that a protocol needs to run on the threads of a node.

use consensus::Consensus;

/// A protocol that the threads of a node can drive.
pub(crate) trait Driven:
    Consensus<Config: Send + Sync, Message: Send, Meta: Send, Record: Send> + Send + 'static
{
}

impl<P> Driven for P where
    P: Consensus<Config: Send + Sync, Message: Send, Meta: Send, Record: Send> + Send + 'static
{
}
