//! Automatic compaction of history (etcd's `--auto-compaction-*`).
//!
//! ```text
//!   every member: notes the revision now and then ──▶ the leader: compacts at what was noted a retention ago
//! ```

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::{Caller, Command, Revision};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::config::AutoCompaction;
use crate::context::ServerContext;

/// The longest time between two compactions by age, and the time between two by number, as in etcd.
const BY_AGE_EVERY_MAX: Duration = Duration::from_secs(3600);
const BY_NUMBER_EVERY: Duration = Duration::from_secs(300);

/// Looks that come before a compaction by age: history is kept for up to a tenth longer than asked.
const LOOKS: u32 = 10;

/// How long one compaction may take to be agreed on.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Compacts, where this member leads, until the server stops.
pub(crate) async fn auto_compact(context: Arc<ServerContext>) {
    let Some(wanted) = context.config.auto_compaction else { return };
    let (every, look_every) = match wanted {
        AutoCompaction::Periodic(retention) => {
            let every = retention.min(BY_AGE_EVERY_MAX);
            (every, every / LOOKS)
        }
        AutoCompaction::Revisions(_) => (BY_NUMBER_EVERY, BY_NUMBER_EVERY),
    };
    let mut looks = interval(look_every.max(Duration::from_millis(1)));
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut noted = VecDeque::new();
    let mut last = Instant::now();
    loop {
        let now = tokio::select! { now = looks.tick() => now, () = context.stopped() => return };
        let revision = context.handle.revision();
        noted.push_back((now, revision));
        let upto = match wanted {
            AutoCompaction::Periodic(retention) => latest_before(&mut noted, now - retention),
            AutoCompaction::Revisions(kept) => {
                noted.clear();
                revision.checked_sub_unsigned(kept).filter(|upto| *upto > 0)
            }
        };
        let leads = context.handle.leader() == Some(context.handle.id());
        if let Some(upto) = upto
            && leads
            && now.duration_since(last) >= every
        {
            last = now;
            compact(&context, upto).await;
        }
    }
}

/// The latest revision that was noted by then. What came before it is forgotten.
fn latest_before(noted: &mut VecDeque<(Instant, Revision)>, then: Instant) -> Option<Revision> {
    while noted.get(1).is_some_and(|(at, _)| *at <= then) {
        noted.pop_front();
    }
    noted.front().filter(|(at, _)| *at <= then).map(|(_, revision)| *revision)
}

async fn compact(context: &ServerContext, revision: Revision) {
    if context.handle.is_read_only() {
        return; // a mirror follows its source's compactions
    }
    let command = Command::Compact { revision }.by(Caller::Server);
    match context.handle.propose(command, TIMEOUT).await {
        Ok(applied) if applied.result.is_ok() => tracing::info!(revision, "compacted history by itself"),
        // Nothing was written since, or somebody else compacted further.
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, revision, "history could not be compacted; it is tried again"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_kept_for_as_long_as_asked() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut noted: VecDeque<_> = [(at(10), 5), (at(20), 7), (at(30), 9)].into();
        assert_eq!(latest_before(&mut noted, at(9)), None);
        assert_eq!(latest_before(&mut noted, at(10)), Some(5));
        assert_eq!(latest_before(&mut noted, at(29)), Some(7));
        assert_eq!(noted.len(), 2);
        assert_eq!(latest_before(&mut noted, at(100)), Some(9));
    }
}
