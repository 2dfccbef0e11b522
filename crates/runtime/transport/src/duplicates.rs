//! The processes that were refused because they run beside a live member, on a copy of its disk, or follow such a process.

use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::NodeId;
use types::sync::lock;

use crate::frame::Hello;

/// One greeting proves nothing: it may have waited in a queue since before a restart.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
/// A refused process dials several times a second, so after this long it has stopped.
const REPORTED_FOR: Duration = Duration::from_secs(5);
/// A part of a copy of the cluster stops dialing once it has found the other copies, so its silence shows nothing.
const PART_REPORTED_FOR: Duration = Duration::from_secs(600);
const REMEMBERED_MAX: usize = 64;

/// A second process of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// The member.
    pub member: NodeId,
    /// Where the member answered. `None` if the process was refused as part of a copy of the cluster.
    pub original: Option<SocketAddr>,
    /// Where the second process connects from.
    pub copy: IpAddr,
}

/// The processes that were refused, for reports.
#[derive(Debug, Default)]
pub struct Duplicates(Mutex<VecDeque<Refused>>);

#[derive(Debug)]
struct Refused {
    duplicate: Duplicate,
    incarnation: u64,
    first: Instant,
    last: Instant,
}

impl Duplicates {
    /// Those that keep dialing, and the parts of a copy of the cluster that have done so lately.
    pub fn current(&self, now: Instant) -> Vec<Duplicate> {
        let is_current = |it: &&Refused| match it.duplicate.original {
            Some(_) => it.last - it.first >= REPORTED_AFTER && now < it.last + REPORTED_FOR,
            None => now < it.last + PART_REPORTED_FOR,
        };
        lock(&self.0).iter().filter(is_current).map(|it| it.duplicate.clone()).collect()
    }

    /// Notes that a process of `member` at `copy` follows a copy of a live process.
    pub(crate) fn note_part_of_copy(&self, member: NodeId, incarnation: u64, copy: IpAddr, now: Instant) {
        tracing::warn!(peer = %member, %copy, "refused a process that is part of a copy of this cluster");
        let duplicate = Duplicate { member, original: None, copy };
        let mut all = lock(&self.0);
        all.retain(|refused| refused.duplicate != duplicate);
        all.truncate(REMEMBERED_MAX - 1);
        all.push_front(Refused { duplicate, incarnation, first: now, last: now });
    }

    /// Notes that `hello`, which came from `copy`, is that of a second process. `original` is where the member itself answers, if that is known.
    pub(crate) fn note_second_process(
        &self,
        hello: &Hello,
        copy: IpAddr,
        original: Option<SocketAddr>,
        now: Instant,
    ) {
        let mut all = lock(&self.0);
        let known = all.iter().position(|refused| refused.has_sent(hello)).and_then(|at| all.remove(at));
        let refused = match (known, original) {
            (None, None) => return,
            (Some(known), _) => Refused { last: now, ..known },
            (None, Some(original)) => {
                tracing::warn!(peer = %hello.from, %original, %copy, "refused a second process of a member");
                let duplicate = Duplicate { member: hello.from, original: Some(original), copy };
                Refused { duplicate, incarnation: hello.incarnation, first: now, last: now }
            }
        };
        all.truncate(REMEMBERED_MAX - 1);
        all.push_front(refused);
    }
}

impl Refused {
    fn has_sent(&self, hello: &Hello) -> bool {
        self.duplicate.member == hello.from && self.incarnation == hello.incarnation
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{Purpose, UNSIGNED};

    #[test]
    fn a_second_process_is_reported_while_it_keeps_dialing() {
        let (duplicates, start) = (Duplicates::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        let address = SocketAddr::from(([127, 0, 0, 1], 2380));
        let hello = Hello {
            purpose: Purpose::Rpc,
            protocol: Default::default(),
            cluster: 1,
            from: NodeId(3),
            to: NodeId(1),
            incarnation: 3,
            signature: UNSIGNED,
        };
        duplicates.note_second_process(&hello, address.ip(), Some(address), at(0));
        assert_eq!(duplicates.current(at(0)), [], "one greeting proves nothing");

        // The member is down by now.
        duplicates.note_second_process(&hello, address.ip(), None, at(3));
        assert_eq!(
            duplicates.current(at(4)),
            [Duplicate { member: NodeId(3), original: Some(address), copy: address.ip() }]
        );
        assert_eq!(duplicates.current(at(9)), []);
    }
}
