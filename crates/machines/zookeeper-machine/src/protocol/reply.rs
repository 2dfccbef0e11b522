//! What a server sends after the handshake: replies and events.

use super::codes::{ErrorCode, EventKind, opcode};
use super::jute::{Decoder, Encode, Malformed};
use super::records::Zxid;

/// The xid of an event. Its body is the [`EventKind`], a state and the path.
pub const EVENT_XID: i32 = -1;

/// The xid of the reply to a ping.
pub const PING_XID: i32 = -2;

/// The state in every event.
const SYNC_CONNECTED: i32 = 3;

/// A packet as a client reads it.
#[derive(Clone, Debug)]
pub struct Reply<'a> {
    /// That of the request, or [`EVENT_XID`].
    pub xid: i32,
    /// The last write that the server had applied.
    pub zxid: Zxid,
    /// 0, or an [`ErrorCode`].
    pub error: i32,
    /// Its fields depend on the request. It is empty after an error.
    pub body: Decoder<'a>,
}

impl Reply<'_> {
    /// Reads a packet's header.
    pub fn decode(packet: &[u8]) -> Result<Reply<'_>, Malformed> {
        let mut body = Decoder::new(packet);
        Ok(Reply { xid: body.int()?, zxid: body.long()?, error: body.int()?, body })
    }
}

/// Appends a reply. If `body` fails, what it has appended is replaced by the error.
pub(crate) fn put_reply(
    out: &mut Vec<u8>,
    xid: i32,
    zxid: Zxid,
    body: impl FnOnce(&mut Vec<u8>) -> Result<(), ErrorCode>,
) -> Result<(), ErrorCode> {
    out.packet(|out| {
        out.int(xid);
        out.long(zxid);
        let before_error = out.len();
        out.int(0);
        body(out).inspect_err(|code| {
            out.truncate(before_error);
            out.int(*code as i32);
        })
    })
}

pub(crate) fn put_event(out: &mut Vec<u8>, kind: EventKind, path: &str, zxid: Option<Zxid>) {
    out.packet(|out| {
        out.int(EVENT_XID);
        out.long(zxid.unwrap_or(-1));
        out.int(0);
        out.int(kind as i32);
        out.int(SYNC_CONNECTED);
        out.string(path);
    });
}

/// What stands before each operation of a multi, and before each result.
pub(crate) fn put_multi_header(out: &mut Vec<u8>, opcode: i32, error: i32) {
    out.int(opcode);
    out.bool(false);
    out.int(error);
}

pub(crate) fn put_multi_error(out: &mut Vec<u8>, error: i32) {
    put_multi_header(out, opcode::ERROR, error);
    out.int(error);
}

pub(crate) fn put_multi_end(out: &mut Vec<u8>) {
    out.int(opcode::ERROR);
    out.bool(true);
    out.int(-1);
}
