//! A command, and on whose behalf it is proposed: what stands in the log.

use std::sync::Arc;

use types::{Reader, Wire, WireError};

use crate::codec::decode_command;
use crate::varint::{put_bytes, put_unsigned, unsigned};
use crate::{Caller, Command};

/// See the module's description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// Tells it from any other that says the same, where a client compares what several replicas say came of it.
    pub nonce: Option<u128>,
    /// Who asks.
    pub caller: Caller,
    /// For what.
    pub command: Command,
}

/// Apart from the tags of commands (`codec.rs`). A command of nobody stands by itself, as it did before there were users.
const BY_USER: u8 = 128;
const BY_SERVER: u8 = 129;
const WITH_NONCE: u8 = 130;

impl Command {
    /// The command, asked for by `caller`.
    pub fn by(self, caller: Caller) -> Proposal {
        Proposal { nonce: None, caller, command: self }
    }
}

impl Proposal {
    /// Whether what stands in the log has a nonce.
    pub fn has_nonce(encoded: &[u8]) -> bool {
        encoded.first() == Some(&WITH_NONCE)
    }

    fn decode_from(tag: u8, input: &mut Reader) -> Result<Proposal, WireError> {
        let caller = match tag {
            BY_SERVER => Caller::Server,
            BY_USER => Caller::User { name: name(input)?, revision: unsigned(input)? },
            tag => return Ok(decode_command(tag, input)?.into()),
        };
        Ok(Command::decode(input)?.by(caller))
    }
}

impl From<Command> for Proposal {
    /// Asked for by nobody.
    fn from(command: Command) -> Proposal {
        command.by(Caller::Nobody)
    }
}

impl Wire for Proposal {
    fn encode(&self, out: &mut Vec<u8>) {
        if let Some(nonce) = self.nonce {
            out.push(WITH_NONCE);
            nonce.encode(out);
        }
        match &self.caller {
            Caller::Nobody => {}
            Caller::Server => out.push(BY_SERVER),
            Caller::User { name, revision } => {
                out.push(BY_USER);
                put_bytes(out, name.as_bytes());
                put_unsigned(out, *revision);
            }
        }
        self.command.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Proposal, WireError> {
        let tag = u8::decode(input)?;
        if tag != WITH_NONCE {
            return Proposal::decode_from(tag, input);
        }
        let nonce = Some(u128::decode(input)?);
        let tag = u8::decode(input)?;
        Ok(Proposal { nonce, ..Proposal::decode_from(tag, input)? })
    }
}

fn name(input: &mut Reader) -> Result<Arc<str>, WireError> {
    let bytes = crate::varint::bytes(input)?;
    let name = std::str::from_utf8(&bytes).map_err(|_| WireError::Range { what: "user name" })?;
    Ok(name.into())
}
