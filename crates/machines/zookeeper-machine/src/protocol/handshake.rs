//! The first packet in each direction.

use super::jute::{Decoder, Encode, Malformed};
use super::records::{SessionId, Zxid};

const PROTOCOL_VERSION: i32 = 0;

/// The secret that lets a client continue its session on a new connection.
pub type Password = [u8; 16];

/// What a client sends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The highest zxid that it has seen.
    pub last_zxid: Zxid,
    /// The session timeout that it wants.
    pub timeout_ms: i32,
    /// The session to continue; 0 for a new one.
    pub session: SessionId,
    /// That session's password; `None` if what was sent cannot be one.
    pub password: Option<Password>,
    /// Whether it would accept a read-only server. Old clients omit this.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// Reads a packet.
    pub fn decode(packet: &[u8]) -> Result<ConnectRequest, Malformed> {
        let mut input = Decoder::new(packet);
        input.int()?; // ZooKeeper ignores the protocol version
        Ok(ConnectRequest {
            last_zxid: input.long()?,
            timeout_ms: input.int()?,
            session: input.long()?,
            password: input.buffer()?.and_then(|bytes| bytes.try_into().ok()),
            read_only: input.bool().ok(),
        })
    }

    /// Appends a packet.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.packet(|out| {
            out.int(PROTOCOL_VERSION);
            out.long(self.last_zxid);
            out.int(self.timeout_ms);
            out.long(self.session);
            out.buffer(self.password.as_ref().map(Password::as_slice));
            out.extend(self.read_only.map(u8::from));
        });
    }
}

/// What the server answers. The default value says that the session has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectResponse {
    /// The session timeout that was granted.
    pub timeout_ms: i32,
    /// The session.
    pub session: SessionId,
    /// Its password.
    pub password: Password,
}

impl ConnectResponse {
    /// Reads a packet.
    pub fn decode(packet: &[u8]) -> Result<ConnectResponse, Malformed> {
        let mut input = Decoder::new(packet);
        input.int()?;
        let (timeout_ms, session) = (input.int()?, input.long()?);
        let password = input.buffer()?.and_then(|bytes| bytes.try_into().ok());
        Ok(ConnectResponse { timeout_ms, session, password: password.ok_or(Malformed::Truncated)? })
    }

    pub(crate) fn encode(&self, is_read_only: Option<bool>, out: &mut Vec<u8>) {
        out.packet(|out| {
            out.int(PROTOCOL_VERSION);
            out.int(self.timeout_ms);
            out.long(self.session);
            out.buffer(Some(&self.password));
            out.extend(is_read_only.map(u8::from));
        });
    }
}
