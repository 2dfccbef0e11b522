//! Reads requests. As in ZooKeeper, bytes after the last field are ignored.

use super::codes::opcode;
use super::jute::{Decoder, Malformed};
use super::records::Acl;
use super::request::{Create, Operation, Path, Read, Request, SetWatches, Write};

impl<'a> Request<'a> {
    /// Reads a packet: its xid and its request.
    pub fn decode(packet: &'a [u8]) -> Result<(i32, Request<'a>), Malformed> {
        let input = &mut Decoder::new(packet);
        let (xid, opcode) = (input.int()?, input.int()?);
        let request = match opcode {
            opcode::SYNC => Request::Sync { path: path(input)? },
            opcode::PING => Request::Ping,
            opcode::AUTH => {
                input.int()?;
                Request::Auth { scheme: input.string()?, secret: input.buffer()? }
            }
            opcode::SASL => Request::Sasl { token: input.buffer()?.unwrap_or_default() },
            _ => match write(opcode, input)? {
                Some(write) => Request::Write(write),
                None => read(opcode, input)?.map_or(Request::Unknown(opcode), Request::Read),
            },
        };
        Ok((xid, request))
    }
}

fn write<'a>(opcode: i32, input: &mut Decoder<'a>) -> Result<Option<Write<'a>>, Malformed> {
    Ok(match opcode {
        opcode::MULTI => Some(Write::Multi(multi(input, operation)?)),
        opcode::SET_ACL => {
            Some(Write::SetAcl { path: path(input)?, acl: Acl::decode_list(input)?, version: input.int()? })
        }
        opcode::RECONFIG => Some(Write::Reconfig),
        opcode::CLOSE_SESSION => Some(Write::CloseSession),
        opcode::CHECK => None,
        _ => operation(opcode, input)?.map(Write::Single),
    })
}

fn operation<'a>(opcode: i32, input: &mut Decoder<'a>) -> Result<Option<Operation<'a>>, Malformed> {
    Ok(Some(match opcode {
        opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
            Operation::Create(Create {
                opcode,
                path: path(input)?,
                data: input.buffer()?,
                acl: Acl::decode_list(input)?,
                flags: input.int()?,
                ttl_ms: (opcode == opcode::CREATE_TTL).then(|| input.long()).transpose()?,
            })
        }
        opcode::DELETE => Operation::Delete { path: path(input)?, version: input.int()? },
        opcode::SET_DATA => {
            Operation::SetData { path: path(input)?, data: input.buffer()?, version: input.int()? }
        }
        opcode::CHECK => Operation::Check { path: path(input)?, version: input.int()? },
        _ => return Ok(None),
    }))
}

fn read<'a>(opcode: i32, input: &mut Decoder<'a>) -> Result<Option<Read<'a>>, Malformed> {
    Ok(Some(match opcode {
        opcode::EXISTS => Read::Exists { path: path(input)?, watch: input.bool()? },
        opcode::GET_DATA => Read::GetData { path: path(input)?, watch: input.bool()? },
        opcode::GET_CHILDREN | opcode::GET_CHILDREN2 => Read::GetChildren {
            path: path(input)?,
            watch: input.bool()?,
            with_stat: opcode == opcode::GET_CHILDREN2,
        },
        opcode::GET_ACL => Read::GetAcl { path: path(input)? },
        opcode::GET_ALL_CHILDREN_NUMBER => Read::GetAllChildrenNumber { path: path(input)? },
        opcode::GET_EPHEMERALS => Read::GetEphemerals { prefix: input.string()? },
        opcode::MULTI_READ => Read::Multi(multi(input, |opcode, input| match opcode {
            opcode::GET_DATA | opcode::GET_CHILDREN => read(opcode, input),
            _ => Ok(None),
        })?),
        opcode::WHO_AM_I => Read::WhoAmI,
        opcode::ADD_WATCH => Read::AddWatch { path: path(input)?, mode: input.int()? },
        opcode::CHECK_WATCHES => Read::CheckWatches { path: path(input)?, kind: input.int()? },
        opcode::REMOVE_WATCHES => Read::RemoveWatches { path: path(input)?, kind: input.int()? },
        opcode::SET_WATCHES => Read::SetWatches(one_shot_watches(input)?),
        opcode::SET_WATCHES2 => {
            let one_shot = one_shot_watches(input)?;
            Read::SetWatches(SetWatches {
                persistent: input.vector(path)?,
                recursive: input.vector(path)?,
                ..one_shot
            })
        }
        _ => return Ok(None),
    }))
}

fn one_shot_watches<'a>(input: &mut Decoder<'a>) -> Result<SetWatches<'a>, Malformed> {
    Ok(SetWatches {
        zxid: input.long()?,
        data: input.vector(path)?,
        exist: input.vector(path)?,
        child: input.vector(path)?,
        ..SetWatches::default()
    })
}

/// `item` returns `None` for an opcode that is not allowed.
fn multi<'a, T>(
    input: &mut Decoder<'a>,
    item: fn(i32, &mut Decoder<'a>) -> Result<Option<T>, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let mut items = Vec::new();
    loop {
        let (opcode, is_done, _error) = (input.int()?, input.bool()?, input.int()?);
        if is_done {
            return Ok(items);
        }
        items.push(
            item(opcode, input)?
                .ok_or(Malformed::Invalid { field: "an opcode in a multi", value: opcode })?,
        );
    }
}

fn path<'a>(input: &mut Decoder<'a>) -> Result<Path<'a>, Malformed> {
    let bytes = input.buffer()?.ok_or(Malformed::Invalid { field: "the length of a path", value: -1 })?;
    Ok(String::from_utf8_lossy(bytes))
}
