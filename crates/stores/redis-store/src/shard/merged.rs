//! Adds a client's plain writes to the open round.

use super::{Shard, TIMEOUT, traffic};
use crate::rounds::{Label, Plain, Proposal, Seat};

impl Shard {
    /// `None` if the node defers or refuses writes. The client must then [run](Shard::run) its request.
    #[inline]
    pub(crate) fn join_round(&self, plain: Plain<'_>, label: Label) -> Option<Seat> {
        let append = |proposal: &mut Proposal| proposal.append(plain);
        let start = || Proposal::starting_with(plain, label, self.bytes_max(), self.node().cluster_id());
        let seat = self.0.handle.join_round(plain.bytes(), TIMEOUT, append, start)?;
        traffic::record(&self.node().metrics().traffic, plain.request);
        Some(seat)
    }
}
