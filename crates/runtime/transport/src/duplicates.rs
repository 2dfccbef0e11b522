//! Tells a member from a second process that runs on a copy of its disk.
//!
//! Each greeting names its process. If two processes greet as one member, the member is the one that answers at its peer URLs. A member that
//! has restarted or moved answers there itself, or nobody does, so it is let in.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use types::NodeId;
use types::sync::lock;

use crate::address::Address;
use crate::frame::{Hello, Purpose, VERDICT_LEN, Verdict};
use crate::peer_set::Peers;
use crate::stream::PeerStream;

/// For each step of asking. The dialer waits longer for its verdict.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// One greeting proves nothing: it may have waited in a queue since before a restart.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
/// A refused process dials several times a second, so after this long it has stopped.
const REPORTED_FOR: Duration = Duration::from_secs(5);
const REMEMBERED_MAX: usize = 64;

/// A second process of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Duplicate {
    /// The member.
    pub member: NodeId,
    /// Where the member answered.
    pub original: SocketAddr,
    /// Where the second process connects from.
    pub copy: IpAddr,
}

/// The processes that were refused. They stay refused while the member is down, since their disks lack what it has promised since.
#[derive(Debug, Default)]
pub struct Duplicates(Mutex<VecDeque<Refused>>);

#[derive(Debug)]
struct Refused {
    duplicate: Duplicate,
    incarnation: u64,
    first: Instant,
    last: Instant,
}

/// The process that answers at a member's peer URLs.
#[derive(Clone, Copy)]
pub(crate) struct Resident {
    incarnation: u64,
    address: SocketAddr,
}

impl Duplicates {
    /// Those that keep dialing.
    pub fn current(&self, now: Instant) -> Vec<Duplicate> {
        let is_current = |it: &&Refused| it.last - it.first >= REPORTED_AFTER && now < it.last + REPORTED_FOR;
        lock(&self.0).iter().filter(is_current).map(|it| it.duplicate.clone()).collect()
    }

    pub(crate) fn has(&self, hello: &Hello) -> bool {
        lock(&self.0).iter().any(|refused| refused.has_sent(hello))
    }

    /// Whether `hello`, which came from `copy`, is that of a second process.
    pub(crate) fn refuses(
        &self,
        hello: &Hello,
        copy: IpAddr,
        resident: Option<Resident>,
        now: Instant,
    ) -> bool {
        let mut all = lock(&self.0);
        let known = all.iter().position(|refused| refused.has_sent(hello)).and_then(|at| all.remove(at));
        let refused = match (known, resident) {
            (_, Some(resident)) if resident.incarnation == hello.incarnation => return false,
            (None, None) => return false,
            (Some(known), _) => Refused { last: now, ..known },
            (None, Some(Resident { address: original, .. })) => {
                tracing::warn!(peer = %hello.from, %original, %copy, "refused a second process of a member");
                let duplicate = Duplicate { member: hello.from, original, copy };
                Refused { duplicate, incarnation: hello.incarnation, first: now, last: now }
            }
        };
        all.truncate(REMEMBERED_MAX - 1);
        all.push_front(refused);
        true
    }
}

impl Refused {
    fn has_sent(&self, hello: &Hello) -> bool {
        self.duplicate.member == hello.from && self.incarnation == hello.incarnation
    }
}

impl Peers {
    /// Asks the addresses of `member` in the order in which its links do. `None` if no process has answered as that member.
    pub(crate) fn resident(&self, member: NodeId) -> Option<Resident> {
        let begun = Instant::now();
        for address in self.addresses(member) {
            for resolved in address.authority.to_socket_addrs().into_iter().flatten() {
                match self.ask_process(member, &address, resolved) {
                    Ok(incarnation) => return Some(Resident { incarnation, address: resolved }),
                    Err(error) => tracing::debug!(peer = %member, %resolved, "no process answers: {error}"),
                }
                if begun.elapsed() >= 2 * ASK_TIMEOUT {
                    return None;
                }
            }
        }
        None
    }

    fn ask_process(&self, member: NodeId, address: &Address, resolved: SocketAddr) -> io::Result<u64> {
        let socket = TcpStream::connect_timeout(&resolved, ASK_TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(ASK_TIMEOUT))?;
        socket.set_write_timeout(Some(ASK_TIMEOUT))?;
        let mut stream = PeerStream::dial(&socket, address, self.tls())?;
        stream.write_all(&self.greeting(member, Purpose::AskProcess).encode())?;
        let mut verdict = [0; VERDICT_LEN];
        stream.read_exact(&mut verdict)?;
        match Verdict::decode(&verdict).map_err(io::Error::other)? {
            Verdict::Process(incarnation) => Ok(incarnation),
            refusal => Err(io::Error::other(format!("it answers {refusal:?}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::UNSIGNED;

    #[test]
    fn only_a_process_that_was_seen_beside_the_member_is_refused() {
        let (duplicates, start) = (Duplicates::default(), Instant::now());
        let address = SocketAddr::from(([127, 0, 0, 1], 2380));
        for (what, second, incarnation, resident, is_refused, is_reported) in [
            ("a restart", 0, 1, Some(1), false, false),
            ("a move", 0, 2, None, false, false),
            ("a clone", 0, 3, Some(2), true, false),
            ("the clone while the member is down", 3, 3, None, true, true),
            ("the member's restart", 4, 4, Some(4), false, true),
            ("the same after the clone has stopped", 9, 4, Some(4), false, false),
            ("the clone at the member's URL", 10, 3, Some(3), false, false),
        ] {
            let now = start + Duration::from_secs(second);
            let hello = Hello {
                purpose: Purpose::Rpc,
                protocol: Default::default(),
                cluster: 1,
                from: NodeId(3),
                to: NodeId(1),
                incarnation,
                signature: UNSIGNED,
            };
            let resident = resident.map(|incarnation| Resident { incarnation, address });
            assert_eq!(duplicates.refuses(&hello, address.ip(), resident, now), is_refused, "{what}");
            assert_eq!(!duplicates.current(now).is_empty(), is_reported, "{what}");
        }
    }
}
