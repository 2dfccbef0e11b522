//! Proposes the plain writes of one client, or the merged ones of several.

use std::pin::pin;

use node::{Merged, ProposeError};
use redis_machine::{Outcome, Request};
use trace_spans::Span;

use super::{RunError, Shard, TIMEOUT, traffic};

impl Shard {
    /// Proposes them once, and waits for nothing else. The steps that the outcome has no reply to have not run, and never will: each
    /// client then [runs](Shard::run) its own request, which waits for a held shard or a busy node, and gets a mirror's refusal.
    pub(crate) async fn run_plain(
        &self,
        request: &mut Request,
        merged: Option<Merged>,
    ) -> Result<Box<Outcome>, RunError> {
        traffic::record(&self.node().metrics().traffic, request);
        request.set_quota(self.bytes_max());
        let service = if matches!(request, Request::Memcached(_)) { "memcached" } else { "redis" };
        let mut span = Span::server(service, "write");
        match span.scope(pin!(self.0.handle.propose_for(request, merged, TIMEOUT))).await {
            Ok((_, Outcome { is_discarded: true, .. }))
            | Err(ProposeError::Unknown | ProposeError::Stopped) => Err(RunError::Unknown),
            Ok((_, outcome)) => Ok(Box::new(outcome)),
            Err(ProposeError::Busy | ProposeError::ReadOnly) => Ok(Box::default()),
            Err(error @ ProposeError::NoLeader) => Err(RunError::Unavailable(error.to_string())),
        }
    }
}
