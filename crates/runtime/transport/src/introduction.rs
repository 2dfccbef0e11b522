//! Both sides of the exchange by which a process announces its start, on each connection of group 0.
//!
//! ```text
//!   dialer ◀── verdict Introduce, then a frame: the processes that it vouches for ── acceptor
//!   dialer ─── frame: Introduction ──▶ acceptor
//!   dialer ◀── frame: Reply, then the final verdict ── acceptor
//! ```
//!
//! The dialer holds the vouched places before it takes its view, and the acceptor takes its own view after its claim. So no process can
//! come to follow a copy between the two without the other side seeing it.

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use member_starts::{Admission, Claim, Greeting, View};
use types::{NodeId, Wire};

use crate::frame::{Frame, FrameError, HEADER_LEN, Hello, answer_frame, next_frame};
use crate::peer_set::Peers;
use crate::starts::Starts;

/// All three frames are answers with this id, which no question has.
const FRAME_ID: u64 = u64::MAX - 3;

/// Far more than the positions of a member's thousand groups take.
const FRAME_LEN_MAX: usize = 1 << 20;

struct Introduction {
    view: View,
    /// With these, members that have all moved find each other although each knows only one other's address.
    neighbours: Vec<Neighbour>,
}

struct Reply {
    claim: Claim,
    view: View,
}

struct Neighbour {
    member: NodeId,
    peer_urls: Vec<String>,
}

types::wire_fields! {
    Introduction { view, neighbours }
    Reply { claim, view }
    Neighbour { member, peer_urls }
}

/// Announces this process to the one at `address` that has answered `hello`, and compares its disk with that one's claim.
///
/// The caller releases the greeting if the verdict is a refusal. After an error the verdict is unknown, so the places stay held.
pub(crate) fn announce(
    stream: &mut (impl Read + Write),
    starts: &Arc<Starts>,
    hello: &Hello,
    address: IpAddr,
) -> io::Result<Greeting> {
    let greeting = starts.hold(read(stream)?).ok_or_else(|| {
        io::Error::other("it follows other processes than a peer that has admitted this one")
    })?;
    let neighbours =
        starts.neighbours().into_iter().map(|(member, peer_urls)| Neighbour { member, peer_urls });
    write(stream, &Introduction { view: starts.view(), neighbours: neighbours.collect() })?;
    let Reply { claim, view } = read(stream)?;
    if !starts.trusts(hello, &view, address) {
        starts.release(greeting);
        return Err(io::Error::other(
            "the process that answers there is not admitted, and may run on a copy",
        ));
    }
    starts.hear(hello.to, claim);
    Ok(greeting)
}

/// Judges the process that has sent `hello` from `source`, and tells it what is known of its predecessors.
pub(crate) fn receive(
    stream: &mut (impl Read + Write),
    peers: &Peers,
    hello: &Hello,
    source: IpAddr,
) -> io::Result<Admission> {
    write(stream, &peers.starts().vouches(hello))?;
    let Introduction { view, neighbours } = read(stream)?;
    if view.process.process != hello.incarnation {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it announces another process than it greeted as",
        ));
    }
    let member = hello.from;
    let (admission, claim) = peers.starts().admit(hello, &view, source);
    match admission {
        // A Byzantine member could have the links to an unreachable peer go to itself.
        Admission::Known | Admission::Replaces if peers.is_byzantine() => {}
        Admission::Known | Admission::Replaces => {
            neighbours.into_iter().for_each(|it| peers.suggest(it.member, it.peer_urls));
        }
        Admission::Undecided | Admission::PartOfCopy => {}
        Admission::SecondProcess => {
            let original = peers.starts().address_of(member);
            peers.metrics().duplicates.note_second_process(hello, source, original, Instant::now());
        }
        Admission::OldDisk => {
            tracing::warn!(peer = %member, %source, "a member has started on an old copy of its disk");
        }
    }
    write(stream, &Reply { claim, view: peers.starts().view() })?;
    Ok(admission)
}

fn write(stream: &mut impl Write, content: &impl Wire) -> io::Result<()> {
    stream.write_all(&answer_frame(FRAME_ID, &content.to_bytes()))
}

/// Reads one frame, and not a byte of what follows it.
fn read<T: Wire>(stream: &mut impl Read) -> io::Result<T> {
    let invalid = |error: FrameError| io::Error::new(io::ErrorKind::InvalidData, error);
    let mut header = [0; HEADER_LEN];
    stream.read_exact(&mut header)?;
    let mut buffer = BytesMut::from(&header[..]);
    next_frame(&mut buffer).map_err(invalid)?; // checks the header
    let [a, b, c, d, ..] = header;
    let len = u32::from_le_bytes([a, b, c, d]) as usize;
    if len > FRAME_LEN_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("its greeting has a frame of {len} bytes"),
        ));
    }
    buffer.resize(HEADER_LEN + len, 0);
    stream.read_exact(&mut buffer[HEADER_LEN..])?;
    let body: Bytes = match next_frame(&mut buffer).map_err(invalid)? {
        Some(Frame::Answer { id: FRAME_ID, body }) => body,
        _ => return Err(io::Error::new(io::ErrorKind::InvalidData, "its greeting has an unexpected frame")),
    };
    T::from_bytes(body).map_err(|error| invalid(error.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::{frame_header, question_frame};

    #[test]
    fn a_frame_of_the_greeting_is_read_alone_and_any_other_is_refused() {
        let mut bytes = Vec::new();
        write(&mut bytes, &Claim::default()).unwrap();
        let whole = [&bytes[..], b"rest"].concat();
        let mut stream = &whole[..];
        assert_eq!((read::<Claim>(&mut stream).unwrap(), stream), (Claim::default(), &b"rest"[..]));

        let cut = bytes[..bytes.len() - 1].to_vec();
        let other = question_frame(FRAME_ID, &Claim::default().to_bytes()).to_vec();
        for bad in [cut, other, frame_header(2 << 20, 0).to_vec(), vec![7; 100]] {
            assert!(read::<Claim>(&mut &bad[..]).is_err());
        }
    }
}
