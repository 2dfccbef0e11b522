//! The frames that only a shared connection carries.
//!
//! ```text
//!   kind 4, tag u8, cluster u64, from u64, to u64, value u64
//! ```
//!
//! Each names a group and two of its replicas, and the ordinary frames that follow it travel between these.

use types::{NodeId, WireError};

use crate::frame::{HEADER_LEN, seal_frame};

const FRAME_KIND: u8 = 4;

/// The kind, the tag and four numbers.
const BODY_LEN: usize = 2 + 4 * size_of::<u64>();

/// One direction between two replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Channel {
    /// The group's cluster id.
    pub(crate) cluster: u64,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// The member is alive. It names no channel.
    Ping,
    /// The sender runs, and asks whether the receiver does.
    Open,
    /// Answers `Open`.
    Opened,
    /// The sender does not run: not yet, or no longer.
    Closed,
    /// The receiver was removed from the group.
    Removed,
    /// Control frames follow. The sender has had credit up to here, so a lost `Credit` is sent again.
    Control { credited: u64 },
    /// Bulk frames follow. With them, the sender has sent at least this many bytes on the channel.
    Bulk { sent: u64 },
    /// The sender has taken in the receiver's bulk frames up to this count.
    Credit { upto: u64 },
}

impl Channel {
    pub(crate) const NONE: Channel = Channel { cluster: 0, from: NodeId(0), to: NodeId(0) };

    pub(crate) fn reversed(self) -> Channel {
        Channel { from: self.to, to: self.from, ..self }
    }
}

impl Signal {
    /// Whether the sender must be told if the receiver cannot take it. An answer is never answered.
    pub(crate) fn wants_refusal(self) -> bool {
        matches!(self, Signal::Open | Signal::Control { .. } | Signal::Bulk { .. })
    }

    /// Appends it to `out` as a frame.
    pub(crate) fn encode(self, channel: Channel, out: &mut Vec<u8>) {
        let (tag, value) = match self {
            Signal::Ping => (0, 0),
            Signal::Open => (1, 0),
            Signal::Opened => (2, 0),
            Signal::Closed => (3, 0),
            Signal::Removed => (4, 0),
            Signal::Control { credited } => (5, credited),
            Signal::Bulk { sent } => (6, sent),
            Signal::Credit { upto } => (7, upto),
        };
        let mut frame = [0; HEADER_LEN + BODY_LEN];
        let (kind_and_tag, numbers) = frame[HEADER_LEN..].split_at_mut(2);
        kind_and_tag.copy_from_slice(&[FRAME_KIND, tag]);
        numbers.copy_from_slice(
            [channel.cluster, channel.from.0, channel.to.0, value].map(u64::to_le_bytes).as_flattened(),
        );
        seal_frame(&mut frame);
        out.extend_from_slice(&frame);
    }

    /// Reads a frame's body. `None` if it is an ordinary frame.
    pub(crate) fn decode(body: &[u8]) -> Result<Option<(Signal, Channel)>, WireError> {
        if body.first() != Some(&FRAME_KIND) {
            return Ok(None);
        }
        let Some(([_, tag, numbers @ ..], rest)) = body.split_first_chunk::<BODY_LEN>() else {
            return Err(WireError::Truncated { needed: BODY_LEN as u64, left: body.len() as u64 });
        };
        if !rest.is_empty() {
            return Err(WireError::Trailing { left: rest.len() as u64 });
        }
        let [cluster, from, to, value] =
            std::array::from_fn(|at| u64::from_le_bytes(std::array::from_fn(|byte| numbers[8 * at + byte])));
        let channel = Channel { cluster, from: NodeId(from), to: NodeId(to) };
        let signal = match *tag {
            0 => Signal::Ping,
            1 => Signal::Open,
            2 => Signal::Opened,
            3 => Signal::Closed,
            4 => Signal::Removed,
            5 => Signal::Control { credited: value },
            6 => Signal::Bulk { sent: value },
            7 => Signal::Credit { upto: value },
            tag => return Err(WireError::Tag { what: "signal", tag }),
        };
        Ok(Some((signal, channel)))
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::frame::next_body;

    #[test]
    fn signals_survive_the_trip_and_a_short_one_is_refused() {
        use Signal::*;
        let channel = Channel { cluster: 1, from: NodeId(2), to: NodeId(3) };
        let signals = [
            Ping,
            Open,
            Opened,
            Closed,
            Removed,
            Control { credited: 4 },
            Bulk { sent: 5 },
            Credit { upto: 6 },
        ];
        let mut bytes = Vec::new();
        signals.iter().for_each(|signal| signal.encode(channel, &mut bytes));
        let last = [&[FRAME_KIND, 7][..], [1, 2, 3, 6].map(u64::to_le_bytes).as_flattened()].concat();
        assert!(bytes.ends_with(&last), "the layout has changed");
        let mut buffer = BytesMut::from(&bytes[..]);
        for signal in signals {
            let body = next_body(&mut buffer).unwrap().unwrap();
            assert_eq!(Signal::decode(&body), Ok(Some((signal, channel))));
            assert!(Signal::decode(&body[..body.len() - 1]).is_err());
            assert!(Signal::decode(&[&body[..], &[0]].concat()).is_err());
        }
    }
}
