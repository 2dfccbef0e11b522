//! The commands that a script calls.

use mlua::{Lua, Value};
use smallvec::SmallVec;

use super::convert::{from_reply, to_argument, wrapped};
use super::meter::{Abort, BYTES_PER_FUEL, abort, charge, converting, failure, note_reply};
use crate::limits::COMMAND_BYTES_MAX;

/// The price of a command, besides its bytes.
pub(super) const CALL_FUEL: usize = 50;

/// What a command gave.
#[derive(Clone)]
pub(crate) struct HostReply {
    pub(crate) bytes: Vec<u8>,
    /// The price of the work that its reply does not show.
    pub(crate) fuel: u64,
}

/// What scripts call.
pub(crate) trait Host {
    /// Runs a command and returns its reply; `None` if the script has added more data than it may.
    fn call(&mut self, args: &[&[u8]], is_resp3: bool) -> Option<HostReply>;

    /// Whether the user may run a command; `None` if there is no such command.
    fn may_call(&self, args: &[&[u8]]) -> Option<bool>;
}

/// Runs a command, and returns its reply and whether that is an error. Without a protocol, it only checks the user's rights.
pub(super) fn call_host(
    lua: &Lua,
    host: &mut dyn Host,
    args: impl Iterator<Item = mlua::Result<Value>>,
    protocol: Option<u8>,
) -> mlua::Result<(Value, bool)> {
    let refuse = |message: &str| Ok((wrapped(lua, "err", message)?, true));
    let (mut buffer, mut spans) = (SmallVec::<u8, 256>::new(), SmallVec::<_, 16>::new());
    // The arguments are paid for together, before anything else happens. That ends a script exactly where paying for each would.
    let mut fuel = 0;
    for argument in args {
        let start = buffer.len();
        match argument? {
            Value::String(text) => buffer.extend_from_slice_copy(&text.as_bytes()),
            // Every notation writes such a number with all its digits.
            Value::Integer(number) if i32::try_from(number).is_ok() => {
                buffer.extend_from_slice_copy(itoa::Buffer::new().format(number).as_bytes())
            }
            other => match to_argument(&other) {
                Some(number) => buffer.extend_from_slice_copy(&number),
                None => {
                    if fuel > 0 {
                        charge(fuel)?;
                    }
                    return refuse("ERR Lua redis lib command arguments must be strings or integers");
                }
            },
        }
        fuel += 1 + (buffer.len() - start) / BYTES_PER_FUEL;
        if buffer.len() > COMMAND_BYTES_MAX {
            charge(fuel)?;
            return refuse("ERR the command exceeds proto-max-bulk-len");
        }
        spans.push(start..buffer.len());
    }
    let args: SmallVec<&[u8], 16> = spans.iter().map(|span| &buffer[span.clone()]).collect();
    if args.is_empty() {
        return refuse("ERR Please specify at least one argument for this redis lib call");
    }
    let Some(protocol) = protocol else {
        charge(fuel)?;
        let is_allowed =
            host.may_call(&args).ok_or_else(|| failure("Invalid command passed to redis.acl_check_cmd()"))?;
        return Ok((Value::Boolean(is_allowed), false));
    };
    charge(fuel + CALL_FUEL)?;
    let Some(reply) = host.call(&args, protocol == 3) else { return abort(Abort::DataGrowth) };
    let HostReply { bytes, fuel } = reply;
    note_reply(lua, bytes.len())?;
    charge(bytes.len() * 4 / BYTES_PER_FUEL + fuel as usize)?;
    let convert = || from_reply(lua, &mut &bytes[..]);
    // An integer takes none of the interpreter's memory.
    let value = if bytes.starts_with(b":") { convert() } else { converting(lua, bytes.len(), convert) };
    Ok((value?, bytes.starts_with(b"-")))
}
