//! Turns a packet into commands.

use bytes::{Buf, Bytes};
use redis_machine::memcached::{Action, Count, Delete, Expiry, Get, Mode, Operation, Store};

use super::reply::{Error, Format, Opcode};
use crate::command::{Command, VERSION};

/// In place of a counter's lifetime: do not create it.
const NO_CREATE: u32 = u32::MAX;
/// The one SASL mechanism.
const PLAIN: &str = "PLAIN";

pub(super) struct Packet {
    pub format: Format,
    pub cas: u64,
    pub extras: Bytes,
    pub key: Bytes,
    pub value: Bytes,
}

pub(super) fn parse(packet: Packet, needs_login: bool, commands: &mut Vec<Command<Format>>) {
    let format = packet.format;
    match format.opcode {
        Opcode::Version => commands.push(format.say(VERSION)),
        Opcode::ListMechanisms => commands.push(format.say(PLAIN)),
        Opcode::LogIn => {
            commands.push(login(&packet).unwrap_or_else(|| format.refuse(Error::Unauthenticated)))
        }
        Opcode::Quit if format.is_quiet => commands.push(Command::Close),
        Opcode::Quit => commands.extend([format.say(""), Command::Close]),
        _ if needs_login => commands.extend([format.refuse(Error::Unauthenticated), Command::Close]),
        Opcode::Noop | Opcode::Verbosity => commands.push(format.say("")),
        Opcode::Stat => commands.push(Command::Stats(packet.key, format)),
        Opcode::Unknown => commands.push(format.refuse(Error::Unknown)),
        _ => match action(&packet) {
            Some(action) => commands.push(Command::Run(Operation { key: packet.key, action }, format)),
            None => commands.extend([format.refuse(Error::Invalid), Command::Close]),
        },
    }
}

/// `None` if the lengths do not fit the opcode.
fn action(packet: &Packet) -> Option<Action> {
    let Packet { format, key, value, .. } = packet;
    let (mut extras, cas) = (&packet.extras[..], Some(packet.cas).filter(|cas| *cas != 0));
    let store = |mode, flags, expiry| {
        Action::Store(Store { mode, value: value.clone(), flags, expiry, cas, invalidates: false })
    };
    let action = match (format.opcode, extras.len()) {
        (Opcode::Get | Opcode::GetWithKey, 0) => Action::Get(Get { wants_value: true, ..Get::default() }),
        (Opcode::Touch | Opcode::GetAndTouch | Opcode::GetAndTouchWithKey, 4) => Action::Get(Get {
            wants_value: format.opcode != Opcode::Touch,
            touch: Some(expiry(&mut extras)),
            ..Get::default()
        }),
        (Opcode::Add, 8) if cas.is_none() => store(Mode::Add, extras.get_u32(), expiry(&mut extras)),
        (Opcode::Set | Opcode::Add, 8) => store(Mode::Set, extras.get_u32(), expiry(&mut extras)),
        (Opcode::Replace, 8) => store(Mode::Replace, extras.get_u32(), expiry(&mut extras)),
        (Opcode::Append, 0) => store(Mode::Append, 0, Expiry(0)),
        (Opcode::Prepend, 0) => store(Mode::Prepend, 0, Expiry(0)),
        (Opcode::Delete, 0) => Action::Delete(Delete { cas, ..Delete::default() }),
        (Opcode::Increment | Opcode::Decrement, 20) => {
            let (delta, initial) = (extras.get_u64(), extras.get_u64());
            let create = Some(expiry(&mut extras)).filter(|expiry| expiry.0 != i64::from(NO_CREATE));
            Action::Count(Count {
                is_decrement: format.opcode == Opcode::Decrement,
                delta,
                cas,
                create,
                initial,
                touch: None,
            })
        }
        (Opcode::Flush, 0) => Action::Flush(Expiry(0)),
        (Opcode::Flush, 4) => Action::Flush(expiry(&mut extras)),
        _ => return None,
    };
    let fits = key.is_empty() == matches!(action, Action::Flush(_))
        && (value.is_empty() || matches!(action, Action::Store(_)));
    fits.then_some(action)
}

fn expiry(extras: &mut &[u8]) -> Expiry {
    Expiry(extras.get_u32().into())
}

/// RFC 4616: an identity to act as, which is ignored, the name and the password.
fn login(packet: &Packet) -> Option<Command<Format>> {
    let message = str::from_utf8(&packet.value).ok().filter(|_| packet.key == PLAIN)?;
    let (user, password) = message.split_once('\0')?.1.split_once('\0')?;
    Some(Command::LogIn { user: user.to_owned(), password: password.to_owned(), format: packet.format })
}
