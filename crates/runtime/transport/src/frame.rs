//! The bytes between peers: a greeting in each direction, then checksummed frames one way.
//!
//! ```text
//!   dialer ──▶ hello ──▶ acceptor        hello    magic "ALTHPEER", version u16, purpose u8, protocol u8,
//!   dialer ◀── verdict ◀── acceptor               cluster u64, from u64, to u64, incarnation u64, signature, crc32c u32
//!   dialer ──▶ frame, frame, …           verdict  magic "ALTHPEER", verdict u8, value u64, crc32c u32
//!                                        frame    header: length u32, crc32c u32, crc32c of these u32
//!                                                 kind u8, payload
//! ```
//!
//! The signature is 64 zeros except under BFT, where it is Ed25519 over everything before it, so that nobody takes the place
//! of another.
//!
//! On group 0's connections the acceptor may first ask for the dialer's start (`introduction`).
//!
//! The first frame is an introduction: where the dialer lives. To a dialer that asks who the members are, the acceptor
//! sends one answer instead, and hangs up. A connection of the peer RPC speaks HTTP/2 after the verdict.
//!
//! Integers are little-endian. A frame's length and its first checksum cover kind and payload. The decoder guarantees:
//!
//! - Bytes that `encode` did not write give a [`FrameError`], never a panic.
//! - It allocates in proportion to what has arrived, and never more than one frame of the maximum length.
//! - It detects a corrupt header before it waits for the payload. Otherwise a wrong length of some megabytes would swallow
//!   hours of heartbeats, and the peer would receive nothing for that long.

mod assembler;

use bytes::{Buf, Bytes, BytesMut};
use consensus::{Keys, Lane, Membership, Signature};
use consensus_dispatch::ProtocolNumber;
use types::{NodeId, Reader, Rope, RopeWriter, Wire, WireError};

pub(crate) use self::assembler::Assembler;

/// The longest kind-and-payload of a frame, in bytes. The largest thing that travels is one batch of log
/// entries: a megabyte, or one command of the largest request that front-ends let in.
pub(crate) const FRAME_LEN_MAX: usize = 64 << 20;

/// Bytes of a hello.
pub const HELLO_LEN: usize = 112;

/// Bytes of a verdict.
pub const VERDICT_LEN: usize = 21;

const MAGIC: [u8; 8] = *b"ALTHPEER";
const VERSION: u16 = 9;

/// Length, checksum of the body, checksum of these two.
pub(crate) const HEADER_LEN: usize = 12;

/// Of a hello that nobody signs.
pub const UNSIGNED: Signature = Signature([0; 64]);

/// What a frame's buffer starts with: most messages fit without growing it.
const FRAME_LEN_USUAL: usize = 256;

/// What a frame carries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// A protocol message, encoded.
    Protocol(Bytes),
    /// A question to the peer's service.
    Question {
        /// Chosen by the asker.
        id: u64,
        /// Encoded.
        body: Bytes,
    },
    /// The answer to a question.
    Answer {
        /// As in the question.
        id: u64,
        /// Encoded.
        body: Bytes,
    },
    /// Where the dialer lives: its peer URLs.
    Introduction(Vec<String>),
}

/// What a node is told that was added to a cluster and does not know who it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinResponse {
    /// The cluster's id.
    pub cluster: u64,
    /// Which protocol it runs.
    pub protocol: ProtocolNumber,
    /// Who takes part.
    pub membership: Membership,
    /// Who of all members there ever were has started.
    pub started: Vec<NodeId>,
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It carries the frames of a lane.
    Talk(Lane),
    /// The dialer asks who the members are; it may be nobody yet. If it names the member that it asks, the id of the answer is the
    /// highest cluster version that this member supports.
    AskMembers,
    /// It carries the frames of a lane of a group other than group 0; the cluster id says which.
    Group(Lane),
    /// It carries the peer RPC. Members below version 2 do not know it.
    Rpc,
    /// It carries one lane of all groups other than group 0, between two members. Members below version 3 do not know it.
    Shared(Lane),
    /// The dialer asks which process answers for a member of any group. Members below version 6 do not know it.
    AskProcess,
}

impl Purpose {
    /// The same for another lane.
    pub(crate) fn on(self, lane: Lane) -> Purpose {
        match self {
            Purpose::Group(_) => Purpose::Group(lane),
            Purpose::Shared(_) => Purpose::Shared(lane),
            Purpose::Talk(_) | Purpose::AskMembers | Purpose::AskProcess | Purpose::Rpc => {
                Purpose::Talk(lane)
            }
        }
    }
}

/// Why a stream of bytes is not a stream of frames.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The first bytes are not ours.
    #[error("it does not speak the peer protocol (its first bytes are {first:?})")]
    NotAPeer {
        /// What came instead, made printable.
        first: String,
    },
    /// A peer of another version.
    #[error("it speaks version {found} of the peer protocol, not {VERSION}")]
    Version {
        /// Its version.
        found: u16,
    },
    /// The checksum is wrong.
    #[error("a checksum is {found:08x} where {computed:08x} was computed")]
    Checksum {
        /// In the bytes.
        found: u32,
        /// Of the bytes.
        computed: u32,
    },
    /// A frame claims to be empty or too long.
    #[error("a frame of {len} bytes was announced; the limit is {FRAME_LEN_MAX}")]
    Length {
        /// The announced length.
        len: usize,
    },
    /// The contents make no sense.
    #[error("a frame cannot be decoded: {0}")]
    Wire(#[from] WireError),
}

/// Who opens a connection, and for what.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// What the connection is for.
    pub purpose: Purpose,
    /// Which consensus protocol's messages.
    pub protocol: ProtocolNumber,
    /// The dialer's cluster.
    pub cluster: u64,
    /// The dialer.
    pub from: NodeId,
    /// Whom it wants to reach.
    pub to: NodeId,
    /// The id of the dialer's process ([`process_id`](crate::process_id)).
    pub incarnation: u64,
    /// The dialer's, or [`UNSIGNED`].
    pub signature: Signature,
}

/// What the acceptor says to a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Frames may come.
    Welcome,
    /// The acceptor belongs to this cluster.
    OtherCluster(u64),
    /// The acceptor is this member.
    OtherMember(NodeId),
    /// The acceptor runs this protocol.
    OtherProtocol(ProtocolNumber),
    /// The dialer was a member, and has been removed for good.
    Removed,
    /// The acceptor knows the dialer by another key.
    OtherKey,
    /// The acceptor does not run the group: not yet, or no longer.
    NoSuchGroup,
    /// The dialer wants the peer RPC, and the acceptor does not know it as a member.
    NotAMember,
    /// The acceptor's [`Hello::incarnation`]. It answers [`Purpose::AskProcess`], and is the welcome for a process that announces its start.
    Process(u64),
    /// Another process of the dialer's member is alive. Members below version 6 do not know it.
    SecondProcess,
    /// The acceptor is this process, and asks for the dialer's start. Another verdict follows.
    Introduce(u64),
    /// The dialer is not the process that the acceptor follows for that member, or not yet.
    NotFollowed,
}

impl Hello {
    /// Signs it as `from`.
    pub(crate) fn signed(self, keys: &Keys) -> Hello {
        Hello { signature: keys.sign(&self.text()), ..self }
    }

    /// Whether `from` has signed it.
    pub(crate) fn is_signed(&self, keys: &Keys) -> bool {
        keys.verify(self.from, &self.text(), &self.signature)
    }

    /// Returns the bytes to send.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = self.text();
        self.signature.encode(&mut out);
        seal(out)
    }

    /// What is signed.
    fn text(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        VERSION.encode(&mut out);
        out.push(match self.purpose {
            Purpose::Talk(Lane::Control) => 0,
            Purpose::Talk(Lane::Bulk) => 1,
            Purpose::AskMembers => 2,
            Purpose::Group(Lane::Control) => 3,
            Purpose::Group(Lane::Bulk) => 4,
            Purpose::Rpc => 5,
            Purpose::Shared(Lane::Control) => 6,
            Purpose::Shared(Lane::Bulk) => 7,
            Purpose::AskProcess => 8,
        });
        out.push(self.protocol.0);
        self.cluster.encode(&mut out);
        self.from.encode(&mut out);
        self.to.encode(&mut out);
        self.incarnation.encode(&mut out);
        out
    }

    /// Reads a hello.
    ///
    /// # Errors
    /// [`FrameError`] saying what else it is.
    pub fn decode(bytes: &[u8; HELLO_LEN]) -> Result<Hello, FrameError> {
        check_magic(bytes)?;
        let mut input = Reader::new(Bytes::copy_from_slice(&bytes[MAGIC.len()..]));
        let version = u16::decode(&mut input)?;
        if version != VERSION {
            return Err(FrameError::Version { found: version });
        }
        check_seal(bytes)?;
        let purpose = match u8::decode(&mut input)? {
            0 => Purpose::Talk(Lane::Control),
            1 => Purpose::Talk(Lane::Bulk),
            2 => Purpose::AskMembers,
            3 => Purpose::Group(Lane::Control),
            4 => Purpose::Group(Lane::Bulk),
            5 => Purpose::Rpc,
            6 => Purpose::Shared(Lane::Control),
            7 => Purpose::Shared(Lane::Bulk),
            8 => Purpose::AskProcess,
            tag => return Err(WireError::Tag { what: "purpose", tag }.into()),
        };
        Ok(Hello {
            purpose,
            protocol: ProtocolNumber(u8::decode(&mut input)?),
            cluster: u64::decode(&mut input)?,
            from: NodeId::decode(&mut input)?,
            to: NodeId::decode(&mut input)?,
            incarnation: u64::decode(&mut input)?,
            signature: Signature::decode(&mut input)?,
        })
    }
}

impl Verdict {
    /// Returns the bytes to send.
    pub fn encode(self) -> Vec<u8> {
        let (tag, value) = match self {
            Verdict::Welcome => (0u8, 0),
            Verdict::OtherCluster(cluster) => (1, cluster),
            Verdict::OtherMember(member) => (2, member.0),
            Verdict::OtherProtocol(protocol) => (3, u64::from(protocol.0)),
            Verdict::Removed => (4, 0),
            Verdict::OtherKey => (5, 0),
            Verdict::NoSuchGroup => (6, 0),
            Verdict::NotAMember => (7, 0),
            Verdict::Process(incarnation) => (8, incarnation),
            Verdict::SecondProcess => (9, 0),
            Verdict::Introduce(incarnation) => (10, incarnation),
            Verdict::NotFollowed => (11, 0),
        };
        let mut out = MAGIC.to_vec();
        out.push(tag);
        value.encode(&mut out);
        seal(out)
    }

    /// Reads a verdict.
    ///
    /// # Errors
    /// [`FrameError`] saying what else it is.
    pub fn decode(bytes: &[u8; VERDICT_LEN]) -> Result<Verdict, FrameError> {
        check_magic(bytes)?;
        check_seal(bytes)?;
        let mut input = Reader::new(Bytes::copy_from_slice(&bytes[MAGIC.len()..]));
        let (tag, value) = (u8::decode(&mut input)?, u64::decode(&mut input)?);
        let out_of_range = WireError::Range { what: "value of a verdict" };
        Ok(match (tag, value) {
            (0, 0) => Verdict::Welcome,
            (1, cluster) => Verdict::OtherCluster(cluster),
            (2, member) => Verdict::OtherMember(NodeId(member)),
            (3, protocol) => {
                Verdict::OtherProtocol(ProtocolNumber(u8::try_from(protocol).map_err(|_| out_of_range)?))
            }
            (4, 0) => Verdict::Removed,
            (5, 0) => Verdict::OtherKey,
            (6, 0) => Verdict::NoSuchGroup,
            (7, 0) => Verdict::NotAMember,
            (8, incarnation) => Verdict::Process(incarnation),
            (9, 0) => Verdict::SecondProcess,
            (10, incarnation) => Verdict::Introduce(incarnation),
            (11, 0) => Verdict::NotFollowed,
            (0 | 4..=7 | 9 | 11, _) => return Err(out_of_range.into()),
            (tag, _) => return Err(WireError::Tag { what: "verdict", tag }.into()),
        })
    }
}

/// Encodes a protocol message as a frame, once for all who get it. The frame refers to the message's large payloads.
pub fn protocol_frame(message: &impl Wire) -> Rope {
    let mut out = RopeWriter::new(FRAME_LEN_USUAL, 0);
    out.copied().extend_from_slice(&[0; HEADER_LEN]);
    out.copied().push(0);
    message.encode_shared(&mut out);
    finish_shared_frame(out)
}

fn finish_shared_frame(mut out: RopeWriter) -> Rope {
    let (mut len, mut crc) = (0, 0);
    out.pieces_after(HEADER_LEN).for_each(|piece| {
        len += piece.len();
        crc = crc32c::crc32c_append(crc, piece);
    });
    out.copied()[..HEADER_LEN].copy_from_slice(&frame_header(len as u32, crc));
    out.finish()
}

/// Encodes a question.
pub fn question_frame(id: u64, body: &Bytes) -> Bytes {
    service_frame(1, id, body)
}

/// Encodes an answer.
pub fn answer_frame(id: u64, body: &Bytes) -> Bytes {
    service_frame(2, id, body)
}

/// Encodes an introduction.
pub fn introduction_frame(peer_urls: &Vec<String>) -> Bytes {
    let mut out = vec![0; HEADER_LEN];
    out.push(3);
    peer_urls.encode(&mut out);
    finish_frame(out)
}

fn service_frame(kind: u8, id: u64, body: &Bytes) -> Bytes {
    let mut out = vec![0; HEADER_LEN];
    out.push(kind);
    id.encode(&mut out);
    body.encode(&mut out);
    finish_frame(out)
}

fn finish_frame(mut out: Vec<u8>) -> Bytes {
    seal_frame(&mut out);
    Bytes::from(out)
}

/// Fills in the header of a frame.
pub(crate) fn seal_frame(frame: &mut [u8]) {
    let (header, body) = frame.split_at_mut(HEADER_LEN);
    header.copy_from_slice(&frame_header(body.len() as u32, crc32c::crc32c(body)));
}

/// What stands before a body of this length and checksum.
pub(crate) fn frame_header(len: u32, crc: u32) -> [u8; HEADER_LEN] {
    let mut header = [0; HEADER_LEN];
    header[..4].copy_from_slice(&len.to_le_bytes());
    header[4..8].copy_from_slice(&crc.to_le_bytes());
    let seal = crc32c::crc32c(&header[..8]);
    header[8..].copy_from_slice(&seal.to_le_bytes());
    header
}

/// Takes the next whole frame from the front of `buffer`; `None` if more bytes are needed.
///
/// # Errors
/// [`FrameError`]: the connection is of no more use.
pub fn next_frame(buffer: &mut BytesMut) -> Result<Option<Frame>, FrameError> {
    next_body(buffer)?.map(Frame::decode).transpose()
}

/// As [`next_frame`], but leaves its kind and payload undecoded. They are never empty.
pub(crate) fn next_body(buffer: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
    let Some(len) = first_body(buffer)?.map(<[u8]>::len) else { return Ok(None) };
    buffer.advance(HEADER_LEN);
    Ok(Some(buffer.split_to(len).freeze()))
}

/// What a frame's header says of its body.
struct Header {
    len: usize,
    crc: u32,
}

/// Checks the header at the front of `buffer`; `None` if more bytes are needed.
fn read_header(buffer: &[u8]) -> Result<Option<Header>, FrameError> {
    let Some(header) = buffer.first_chunk::<HEADER_LEN>() else { return Ok(None) };
    check_seal(header)?;
    let [a, b, c, d, e, f, g, h, ..] = *header;
    let len = u32::from_le_bytes([a, b, c, d]) as usize;
    if len == 0 || len > FRAME_LEN_MAX {
        return Err(FrameError::Length { len });
    }
    Ok(Some(Header { len, crc: u32::from_le_bytes([e, f, g, h]) }))
}

/// As [`next_body`], but takes nothing away. The body follows [`HEADER_LEN`] bytes.
fn first_body(buffer: &[u8]) -> Result<Option<&[u8]>, FrameError> {
    let Some(Header { len, crc }) = read_header(buffer)? else { return Ok(None) };
    let Some(body) = buffer[HEADER_LEN..].get(..len) else { return Ok(None) };
    let computed = crc32c::crc32c(body);
    if crc != computed {
        return Err(FrameError::Checksum { found: crc, computed });
    }
    Ok(Some(body))
}

impl Frame {
    /// Decodes what [`next_body`] returns.
    pub(crate) fn decode(mut body: Bytes) -> Result<Frame, FrameError> {
        let kind = body.get_u8();
        if kind == 0 {
            return Ok(Frame::Protocol(body));
        }
        let mut input = Reader::new(body);
        if kind == 3 {
            let peer_urls = Vec::decode(&mut input)?;
            input.finish()?;
            return Ok(Frame::Introduction(peer_urls));
        }
        let (id, body) = (u64::decode(&mut input)?, Bytes::decode(&mut input)?);
        input.finish()?;
        match kind {
            1 => Ok(Frame::Question { id, body }),
            2 => Ok(Frame::Answer { id, body }),
            tag => Err(WireError::Tag { what: "frame", tag }.into()),
        }
    }
}

impl Wire for JoinResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        self.protocol.0.encode(out);
        self.membership.encode(out);
        self.started.encode(out);
    }
    fn decode(input: &mut Reader) -> Result<Self, WireError> {
        Ok(JoinResponse {
            cluster: u64::decode(input)?,
            protocol: ProtocolNumber(u8::decode(input)?),
            membership: Membership::decode(input)?,
            started: Vec::decode(input)?,
        })
    }
}

fn seal(mut out: Vec<u8>) -> Vec<u8> {
    crc32c::crc32c(&out).encode(&mut out);
    out
}

/// Makes the checksum at the end of a greeting true.
#[cfg(development)]
pub(crate) fn renew_seal(bytes: &mut Vec<u8>) {
    bytes.truncate(bytes.len().saturating_sub(4));
    *bytes = seal(std::mem::take(bytes));
}

/// Checks that `bytes` begin as every greeting does.
///
/// # Errors
/// [`FrameError::NotAPeer`] if not.
pub(crate) fn check_magic(bytes: &[u8]) -> Result<(), FrameError> {
    if bytes.starts_with(&MAGIC) {
        return Ok(());
    }
    let first = bytes.iter().take(16).flat_map(|byte| std::ascii::escape_default(*byte)).map(char::from);
    Err(FrameError::NotAPeer { first: first.collect() })
}

fn check_seal(bytes: &[u8]) -> Result<(), FrameError> {
    let Some((body, crc)) = bytes.split_last_chunk::<4>() else {
        return Err(WireError::Truncated { needed: 4, left: bytes.len() as u64 }.into());
    };
    let (found, computed) = (u32::from_le_bytes(*crc), crc32c::crc32c(body));
    if found == computed { Ok(()) } else { Err(FrameError::Checksum { found, computed }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELLO: Hello = Hello {
        purpose: Purpose::Talk(Lane::Bulk),
        protocol: ProtocolNumber(1),
        cluster: 2,
        from: NodeId(3),
        to: NodeId(4),
        incarnation: u64::MAX,
        signature: Signature([5; 64]),
    };

    #[test]
    fn greetings_survive_the_trip_and_no_flipped_bit_does() {
        let bytes: [u8; HELLO_LEN] = HELLO.encode().try_into().unwrap();
        assert_eq!(Hello::decode(&bytes).unwrap(), HELLO);
        for bit in 0..HELLO_LEN * 8 {
            let mut bad = bytes;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(Hello::decode(&bad).is_err(), "bit {bit}");
        }
        for verdict in [
            Verdict::Welcome,
            Verdict::OtherMember(NodeId(9)),
            Verdict::OtherProtocol(ProtocolNumber(u8::MAX)),
            Verdict::Removed,
            Verdict::OtherKey,
            Verdict::NoSuchGroup,
            Verdict::NotAMember,
            Verdict::Process(7),
            Verdict::SecondProcess,
            Verdict::Introduce(7),
            Verdict::NotFollowed,
        ] {
            let bytes: [u8; VERDICT_LEN] = verdict.encode().try_into().unwrap();
            assert_eq!(Verdict::decode(&bytes).unwrap(), verdict);
        }
    }

    #[test]
    fn an_http_request_is_told_apart_from_a_damaged_peer() {
        let mut bytes = [b' '; HELLO_LEN];
        bytes[..6].copy_from_slice(b"GET /\r");
        let error = Hello::decode(&bytes).unwrap_err().to_string();
        assert!(
            error.contains("does not speak the peer protocol") && error.contains("GET /\\\\r"),
            "{error}"
        );
    }

    #[test]
    fn frames_come_out_whole_however_they_are_cut() {
        let sent = [
            protocol_frame(&Bytes::from_static(b"hello")).joined(),
            question_frame(7, &Bytes::from_static(b"?")),
            answer_frame(7, &Bytes::new()),
            introduction_frame(&vec!["http://h:1".to_owned()]),
        ];
        let bytes = sent.concat();
        let mut buffer = BytesMut::new();
        let mut frames = Vec::new();
        for byte in bytes {
            buffer.extend_from_slice(&[byte]);
            frames.extend(next_frame(&mut buffer).unwrap());
        }
        assert_eq!(
            frames,
            [
                Frame::Protocol(Bytes::from_static(b"\x05\0\0\0hello")),
                Frame::Question { id: 7, body: Bytes::from_static(b"?") },
                Frame::Answer { id: 7, body: Bytes::new() },
                Frame::Introduction(vec!["http://h:1".to_owned()]),
            ]
        );
    }

    #[test]
    fn a_frame_refers_to_a_large_payload_and_has_the_bytes_of_a_copied_one() {
        let payload = Bytes::from(vec![7; 100_000]);
        let message = vec![payload.clone(), Bytes::from_static(b"end")];
        let frame = protocol_frame(&message);
        assert!(frame.pieces().any(|piece| piece.as_ptr() == payload.as_ptr()));
        let copied = [&[0; HEADER_LEN + 1][..], &message.to_bytes()].concat();
        assert_eq!(frame.joined(), finish_frame(copied));
    }

    #[test]
    fn damage_is_noticed_before_anything_is_allocated() {
        let good = protocol_frame(&Bytes::from_static(b"hello")).joined();
        for bit in 0..good.len() * 8 {
            let mut bad = BytesMut::from(&good[..]);
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(next_frame(&mut bad).is_err(), "bit {bit}");
        }
        let mut huge = BytesMut::from(&frame_header(u32::MAX, 0)[..]);
        assert!(matches!(next_frame(&mut huge), Err(FrameError::Length { .. })));
    }

    /// Found by `cargo xtask nemesis --each --minutes 40 --seed 12`: a flipped bit in a length made a member wait for
    /// megabytes, while heartbeats went into them.
    #[test]
    fn a_damaged_header_is_noticed_when_it_is_there() {
        let good = protocol_frame(&Bytes::from_static(b"hello")).joined();
        for bit in 0..HEADER_LEN * 8 {
            let mut bad = BytesMut::from(&good[..HEADER_LEN]);
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(next_frame(&mut bad).is_err(), "bit {bit}");
        }
    }
}
