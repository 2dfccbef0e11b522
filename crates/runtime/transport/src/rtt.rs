//! Measures the round-trip time to a peer's process.
//!
//! ```text
//!   control frames, if the last probe is a second old ──▶ … and a probe ──▶ peer's reader thread
//!                               round_trip.record ◀── answer, which names the probe by its time ◀──┘
//! ```
//!
//! A probe is sent only together with other frames, so that an idle cluster stays silent.

use std::time::Duration;

use bytes::Bytes;
use types::{Rope, Time};

use crate::frame::question_frame;
use crate::peer_metrics::PeerMetrics;

/// The question, and its answer. No other question or answer has these bytes.
pub const PROBE: &[u8] = &[0xd2];

const PROBE_EVERY: Duration = Duration::from_secs(1);

/// A probe for a peer that is being sent to `now`, if it is time for one.
pub(crate) fn due(peer: &PeerMetrics, now: Time) -> Option<Rope> {
    let last = Time(peer.probed_at.get());
    if now.since(last) < PROBE_EVERY {
        return None;
    }
    peer.probed_at.set(now.0);
    Some(probe(now))
}

/// A probe that leaves `now`.
pub(crate) fn probe(now: Time) -> Rope {
    question_frame(now.0, &Bytes::from_static(PROBE)).into()
}

/// The probe that left at `sent` was answered.
pub fn answered(peer: &PeerMetrics, sent: u64, now: Time) {
    // Nobody but a Byzantine member names a time that has not come yet.
    if sent <= now.0 {
        // All probes that one pause has held up would otherwise outnumber the rest.
        if sent >= peer.measured_at.get() {
            peer.round_trip.record(now.since(Time(sent)));
            peer.measured_at.set(now.0);
        }
        peer.answered_probe.set(sent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_probed_once_a_second_at_most_and_only_when_it_is_written_to() {
        let (peer, second) = (PeerMetrics::default(), 1_000_000_000);
        let probes = |at: u64| due(&peer, Time(at)).is_some();
        assert!(!probes(second / 2) && probes(second) && !probes(second + 1) && probes(7 * second));
    }

    #[test]
    fn one_pause_is_one_sample() {
        let peer = PeerMetrics::default();
        (1..=3).for_each(|sent| answered(&peer, sent, Time(10)));
        assert_eq!((peer.round_trip.snapshot().count, peer.answered_probe.get()), (1, 3));
    }

    #[test]
    fn the_way_there_and_back_is_counted_by_when_the_probe_left() {
        let peer = PeerMetrics::default();
        answered(&peer, 1_000, Time(151_000));
        answered(&peer, 2_000, Time(1_000));
        let counted = peer.round_trip.snapshot();
        assert_eq!((counted.count, counted.buckets[0], counted.buckets[1]), (1, (0.0001, 0), (0.0002, 1)));
    }
}
