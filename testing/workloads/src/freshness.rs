//! A member that keeps answering a connection also brings it new writes. One that cannot must close it, so that its client moves.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::{Target, Workload};

const PAUSE: Duration = Duration::from_millis(500);

/// A member that is silent for longer may have been paused, and needs time again to notice what it has missed.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Writes that connected clients learn of from their own member. Every method fails if the service or the connection does.
pub trait Feed: Send + Sync + 'static {
    /// A connection that follows the writes.
    type Listener: Send;

    /// The name of the members' port.
    fn port(&self) -> &str;

    /// Makes the write with this number, and returns its position. Positions grow.
    fn write(&self, member: SocketAddr, number: u64) -> anyhow::Result<u64>;

    /// Connects to one member.
    fn listen(&self, member: SocketAddr) -> anyhow::Result<Self::Listener>;

    /// Makes a round trip, and returns the highest position that the listener knows.
    fn latest(&self, listener: &mut Self::Listener) -> anyhow::Result<u64>;
}

/// A writer and a listener at each member.
pub struct Freshness<F> {
    /// What they use.
    pub feed: F,
    /// How long a member may answer without an acknowledged write.
    pub limit: Duration,
}

/// What the clients were told.
pub struct History {
    limit: Duration,
    writes: Vec<Call>,
    /// By member, then by connection.
    polls: Vec<Vec<Vec<Call>>>,
}

struct Call {
    sent: Instant,
    answered: Instant,
    position: u64,
}

impl Call {
    fn of(call: impl FnOnce() -> anyhow::Result<u64>) -> anyhow::Result<Call> {
        let (sent, position) = (Instant::now(), call()?);
        Ok(Call { sent, answered: Instant::now(), position })
    }
}

impl<F: Feed> Workload for Freshness<F> {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let (feed, started, mut writes) = (&self.feed, Instant::now(), Vec::new());
        let write = |member, writes: &mut Vec<Call>| {
            writes.push(Call::of(|| feed.write(member, started.elapsed().as_millis().try_into()?))?);
            Ok(())
        };
        let poll = |member, (open, connections): &mut (Option<F::Listener>, Vec<Vec<Call>>)| {
            if open.is_none() {
                connections.push(Vec::new());
            }
            let mut listener = open.take().map_or_else(|| feed.listen(member), Ok)?;
            let call = Call::of(|| feed.latest(&mut listener))?;
            connections.last_mut().expect("one was added").push(call);
            *open = Some(listener);
            Ok(())
        };
        let listeners = std::thread::scope(|scope| {
            scope.spawn(|| writes = cluster.pinned_clients(feed.port(), 3 * PAUSE, write));
            cluster.pinned_clients(feed.port(), PAUSE, poll)
        });
        let polls = listeners.into_iter().map(|(_, connections)| connections).collect();
        Ok(History { limit: self.limit, writes: writes.into_iter().flatten().collect(), polls })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        history.check()
    }
}

impl History {
    fn check(&self) -> anyhow::Result<String> {
        ensure!(!self.writes.is_empty(), "no write was acknowledged");
        let mut worst = Duration::ZERO;
        for (connections, member) in self.polls.iter().zip(1..) {
            for polls in
                connections.iter().flat_map(|it| it.chunk_by(|a, b| b.answered - a.sent < SILENCE_MAX))
            {
                for write in self.writes.iter().filter(|write| write.sent > polls[0].answered) {
                    let Some(stale) = polls.iter().rfind(|poll| poll.position < write.position) else {
                        continue;
                    };
                    worst = worst.max(stale.sent.saturating_duration_since(write.answered));
                    ensure!(
                        worst <= self.limit,
                        "n{member} answered a connection for {worst:.1?} without an acknowledged write"
                    );
                }
            }
        }
        Ok(format!("no connection was more than {worst:.1?} behind {} writes", self.writes.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_that_keeps_answering_with_old_data_is_rejected() {
        let start = Instant::now();
        let call = |second: u64, position| {
            let at = start + Duration::from_secs(second);
            Call { sent: at, answered: at, position }
        };
        let check = |seconds: &[u64], position| {
            let polls = vec![vec![seconds.iter().map(|second| call(*second, position)).collect()]];
            History { limit: Duration::from_secs(2), writes: vec![call(1, 7)], polls }.check()
        };
        assert!(check(&[0, 1, 2, 3, 4], 6).is_err());
        assert!(check(&[0, 1, 2, 3, 4], 7).is_ok());
        assert!(check(&[0, 1, 2, 3], 6).is_ok(), "closed in time");
        assert!(check(&[0, 1, 9, 10], 6).is_ok(), "paused");
    }
}
