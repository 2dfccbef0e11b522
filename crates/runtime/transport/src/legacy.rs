//! How cluster version 6 tells a member from a second process: the member is the one that answers at its stored peer URLs.
//!
//! A member that has restarted or moved answers there itself, or nobody does, so it is let in. Later versions use `starts`.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use types::NodeId;

use crate::address::Address;
use crate::duplicates::Resident;
use crate::frame::{Hello, Purpose, VERDICT_LEN, Verdict};
use crate::peer_set::Peers;
use crate::stream::PeerStream;

/// For each step of asking. The dialer waits longer for its verdict.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// A process that has connected within this time may be alive, even if it cannot be dialed yet.
const JUST_CONNECTED: Duration = Duration::from_secs(2);

/// `rival` is when another process of the member has last connected, if it still is.
///
/// Nobody is asked after an ordinary restart, which closes the old connections, or after the loss of a machine, which ends ours to it.
pub(crate) fn is_second_process(
    peers: &Peers,
    hello: &Hello,
    source: SocketAddr,
    rival: Option<Instant>,
) -> bool {
    let has_rival =
        rival.is_some_and(|since| peers.is_connected(hello.from) || since.elapsed() < JUST_CONNECTED);
    let duplicates = &peers.metrics().duplicates;
    (has_rival || duplicates.has(hello))
        && duplicates.refuses(hello, source.ip().to_canonical(), resident(peers, hello.from), Instant::now())
}

/// Asks the addresses of `member` in the order in which its links do. `None` if no process has answered as that member.
fn resident(peers: &Peers, member: NodeId) -> Option<Resident> {
    let begun = Instant::now();
    for address in peers.addresses(member) {
        for resolved in dial::resolve_blocking(&address.authority).into_iter().flatten() {
            match ask_process(peers, member, &address, resolved) {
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

fn ask_process(peers: &Peers, member: NodeId, address: &Address, resolved: SocketAddr) -> io::Result<u64> {
    let socket = TcpStream::connect_timeout(&resolved, ASK_TIMEOUT)?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(ASK_TIMEOUT))?;
    socket.set_write_timeout(Some(ASK_TIMEOUT))?;
    let mut stream = PeerStream::dial(&socket, address, peers.tls())?;
    stream.write_all(&peers.greeting(member, Purpose::AskProcess).encode())?;
    let mut verdict = [0; VERDICT_LEN];
    stream.read_exact(&mut verdict)?;
    match Verdict::decode(&verdict).map_err(io::Error::other)? {
        Verdict::Process(incarnation) => Ok(incarnation),
        refusal => Err(io::Error::other(format!("it answers {refusal:?}"))),
    }
}
