//! Lease reads: the leader answers reads alone while a quorum has promised to elect no other leader.
//!
//! `buggify!` (rare but legal behaviour) and `planted!` (a known bug) act only in tests and simulations.
//!
//! ```text
//!   leader's clock:   sent ─────────────────────── lease ──────────────▶ until = sent + T / (1 + 4ε)
//!   follower's clock:      heard ── promise: votes for no other node ────────▶ heard + T
//! ```
//!
//! The promises must outlast the lease (`LeaseExcludesElection`). That depends on clock rates, so leases are off unless
//! `Config::lease_drift_ppm` gives a bound ε on the drift. `T` is the election timeout.
//!
//! - The lease starts when the heartbeat is sent, and the promise later, when it arrives.
//! - The lease is shorter than the promise by more than the clocks can drift apart.
//! - The bound is verified. A reply counts only if the follower's clock ran at most `1 + 4ε` times as fast as the leader's since an
//!   earlier reply. Two clocks within the bound differ by about `1 + 2ε`; the remaining `2ε` allows for message delays. A clock that
//!   starts to run fast is detected within two measuring windows (`WINDOW_TIMEOUTS`), and until then the bound is an assumption.
//! - A restart forgets the promise, so a replica neither votes nor campaigns for `T` after each start.
//! - A leader that has sent `TimeoutNow` to transfer leadership has no lease for the rest of its term, because voters ignore their
//!   promises for the target of a transfer.
//! - The caller's monotonic clock must keep running while the machine is suspended, or a lease would outlast its promises. A caller that
//!   finds out that its clock has stood still forfeits the lease.
//!
//! # Source
//! Gray and Cheriton, "Leases", SOSP'89; Ongaro's Raft dissertation §6.4.1. Measuring the rates is our own.

use std::time::Duration;

use types::{NodeId, Now, Time, buggify, planted};

use super::Replica;
use consensus::Config;

/// A follower's side of a lease: it helps to elect no node but `leader` before `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Promise {
    /// The holder of the lease. `None` after a restart, when it is unknown.
    pub leader: Option<NodeId>,
    pub until: Time,
}

/// A leader's measurement of a peer's clock rate, and the peer's latest promise.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct PeerClock {
    /// The sample that the rate is measured from.
    anchor: Option<Sample>,
    /// The sample that replaces `anchor` once it is a measuring window old (`WINDOW_TIMEOUTS`). So the rate is always a recent one, yet
    /// measured over long enough that message delays matter little.
    next: Option<Sample>,
    /// The send time of the latest heartbeat whose reply passed the rate check.
    pub promised: Time,
}

/// One answer to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Sample {
    /// When the heartbeat was sent, by the leader's clock.
    pub sent: Time,
    /// When the answer arrived, by the leader's clock.
    pub heard: Time,
    /// When the peer answered, by its own clock.
    pub peer: Time,
}

/// Rates are measured over one to two windows of this many election timeouts.
const WINDOW_TIMEOUTS: u32 = 10;
const MILLION: u128 = 1_000_000;

impl PeerClock {
    /// Records a reply. It extends the lease only if the peer's clock has not run too fast since the anchor.
    pub fn answered(&mut self, sample: Sample, drift_ppm: u64, window: Duration) {
        let Some(anchor) = self.anchor else {
            self.anchor = Some(sample);
            return;
        };
        // This is the `4ε` of the module's documentation. It and `peer_elapsed` are scaled by a million, to stay in integers.
        let slack = 4 * u128::from(drift_ppm);
        // At least this much time passed between the peer's two readings, by the leader's clock.
        let elapsed = u128::from(sample.sent.0.saturating_sub(anchor.heard.0));
        let peer_elapsed = u128::from(sample.peer.0.saturating_sub(anchor.peer.0)) * MILLION;
        if peer_elapsed < elapsed * MILLION.saturating_sub(slack) {
            // The peer has restarted, or its clock stopped. Start a new measurement.
            (self.anchor, self.next) = (Some(sample), None);
            return;
        }
        if peer_elapsed > 0 && peer_elapsed <= elapsed * (MILLION + slack) {
            self.promised = self.promised.max(sample.sent);
        }
        match self.next {
            None if sample.heard.since(anchor.heard) >= window => self.next = Some(sample),
            Some(next) if sample.heard.since(next.heard) >= window => {
                (self.anchor, self.next) = (Some(next), Some(sample));
            }
            _ => {}
        }
    }
}

/// How long a lease lasts, from when its heartbeat was sent.
fn length(config: &Config, drift_ppm: u64) -> Duration {
    let nanos = config.election_timeout.as_nanos() * MILLION / (MILLION + 4 * u128::from(drift_ppm));
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

impl Replica {
    /// Records a peer's reply to the heartbeat that was sent at `sent`. `peer` is the peer's clock in the reply.
    pub(crate) fn note_clock(&mut self, now: Now, from: NodeId, sent: Time, peer: Time) {
        let Some(drift_ppm) = self.config.lease_drift_ppm else { return };
        if buggify!(self.config.buggify, "replica.lease.not_measured") {
            return;
        }
        let window = self.config.election_timeout * WINDOW_TIMEOUTS;
        planted!(TrustsClocks in self.config => self.bug_trusts_clocks(from, sent));
        let Some(progress) = self.progress(from) else { return };
        progress.clock.answered(Sample { sent, heard: now.mono, peer }, drift_ppm, window);
    }

    /// When this leader's lease expires. `None` if it holds none, or has not yet committed all the entries that it inherited from earlier
    /// leaders.
    pub fn lease_until(&self, now: Now) -> Option<Time> {
        let (drift_ppm, leading) = (self.config.lease_drift_ppm?, self.leading.as_ref()?);
        let promises_bind = !leading.has_sent_timeout_now;
        planted!(KeepsLeaseOnTransfer in self.config => let promises_bind = true);
        if self.commit < leading.start || !promises_bind {
            return None;
        }
        // The send time of the latest heartbeat on which each node has promised. A peer does not count if it has lost its disk, or its
        // term and vote.
        let promised = |node: NodeId| match leading.progress.get(&node) {
            _ if node == self.config.id => now.mono,
            Some(progress) if self.counts(node, progress) => progress.clock.promised,
            _ => Time(0),
        };
        let length = length(&self.config, drift_ppm);
        // This also rules out `Time(0)`, which stands for a peer that has promised nothing.
        let granted = self.quorum_value(promised).filter(|sent| *sent > leading.lease_forfeited_at);
        granted.map(|sent| sent + length).filter(|until| now.mono < *until)
    }

    /// Ends this leader's lease, until a quorum answers a heartbeat that is sent after `now`.
    pub fn forfeit_lease(&mut self, now: Now) {
        if let Some(leading) = &mut self.leading {
            leading.lease_forfeited_at = now.mono;
        }
    }

    /// Grants `leader` a lease, on receiving its heartbeat.
    pub(crate) fn grant_lease(&mut self, now: Now, leader: NodeId) {
        if self.config.lease_drift_ppm.is_some() {
            let longer = if buggify!(self.config.buggify, "replica.lease.promised_longer") { 2 } else { 1 };
            let until = now.mono + self.config.election_timeout * longer;
            self.election_timer.promise = Some(Promise { leader: Some(leader), until });
        }
    }

    /// Assumes that a lease was granted just before the restart, since promises are not durable.
    pub(crate) fn assume_lease_granted(&mut self, now: Now) {
        planted!(ForgetsGrantedLease in self.config => return);
        if self.config.lease_drift_ppm.is_some() {
            let until = now.mono + self.config.election_timeout;
            self.election_timer.promise = Some(Promise { leader: None, until });
        }
    }

    /// Whether a lease that this replica has granted forbids it to support `candidate` now.
    pub fn is_promised_to_other(&self, now: Now, candidate: NodeId) -> bool {
        self.promised_until(now, candidate).is_some()
    }

    /// When the lease expires that forbids this replica to support `candidate`, if there is one.
    pub fn promised_until(&self, now: Now, candidate: NodeId) -> Option<Time> {
        let binds = |promise: &Promise| now.mono < promise.until && promise.leader != Some(candidate);
        self.election_timer.promise.filter(binds).map(|promise| promise.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(10);
    const DRIFT_PPM: u64 = 1_000;

    /// Feeds a reply every 100 ms, with half a millisecond of delay each way, from a clock that runs at `rate_ppm` (1,000,000 is the
    /// leader's rate).
    fn answers(clock: &mut PeerClock, rate_ppm: u64, from_ms: u64, count: u64) {
        for number in 0..count {
            let sent = (from_ms + 100 * number) * 1_000_000;
            let peer = (sent + 500_000) / 1_000_000 * rate_ppm + (sent + 500_000) % 1_000_000;
            let sample = Sample { sent: Time(sent), heard: Time(sent + 1_000_000), peer: Time(peer) };
            clock.answered(sample, DRIFT_PPM, WINDOW);
        }
    }

    #[test]
    fn a_clock_counts_once_it_has_been_measured() {
        let mut clock = PeerClock::default();
        answers(&mut clock, 1_000_000, 1_000, 1);
        assert_eq!(clock.promised, Time(0), "one reading says nothing about a rate");
        answers(&mut clock, 1_000_000, 1_100, 20);
        assert_eq!(clock.promised, Time(3_000_000_000));
    }

    #[test]
    fn a_clock_within_the_bound_counts_and_one_far_beyond_never_does() {
        // The drift bound is 0.1 %. The first two clocks are off by 0.09 %, and the others are 1 % and 10 % fast.
        for (rate_ppm, counts) in [(1_000_900, true), (999_100, true), (1_010_000, false), (1_100_000, false)]
        {
            let mut clock = PeerClock::default();
            answers(&mut clock, rate_ppm, 1_000, 300);
            assert_eq!(clock.promised > Time(20_000_000_000), counts, "rate {rate_ppm}");
        }
    }

    #[test]
    fn a_clock_that_starts_to_run_fast_is_detected_within_two_windows() {
        let mut clock = PeerClock::default();
        answers(&mut clock, 1_000_000, 1_000, 500);
        let before = clock.promised;
        assert!(before > Time(50_000_000_000));
        // From 51 s on, the peer's clock runs 2 % fast.
        for number in 0..400u64 {
            let sent = 51_000_000_000 + 100_000_000 * number;
            let peer = 51_000_000_000 + (sent + 500_000 - 51_000_000_000) / 100 * 102;
            let sample = Sample { sent: Time(sent), heard: Time(sent + 1_000_000), peer: Time(peer) };
            clock.answered(sample, DRIFT_PPM, WINDOW);
        }
        // No reply may extend the lease later than two windows of 10 s after that.
        assert!(clock.promised < Time(71_000_000_000), "{:?}", clock.promised);
    }

    #[test]
    fn a_restarted_peer_is_measured_again() {
        let mut clock = PeerClock::default();
        answers(&mut clock, 1_000_000, 10_000, 20);
        let before = clock.promised;
        let sample =
            |sent: u64, peer: u64| Sample { sent: Time(sent), heard: Time(sent + 1), peer: Time(peer) };
        clock.answered(sample(20_000_000_000, 5), DRIFT_PPM, WINDOW);
        assert_eq!(
            clock.promised, before,
            "the restart reset the peer's clock, so this reply only starts a new measurement"
        );
        clock.answered(sample(21_000_000_000, 1_000_000_005), DRIFT_PPM, WINDOW);
        assert_eq!(clock.promised, Time(21_000_000_000));
    }
}
