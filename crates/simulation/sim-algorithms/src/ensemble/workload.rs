//! The requests that clients send.
//!
//! Each session writes numbers to an ephemeral node of its own, so it knows what a read of it must return. All sessions change and
//! watch a few shared nodes.

use bytes::Bytes;
use types::Rng;
use zookeeper_machine::Acl;
use zookeeper_machine::protocol::{
    Create, Operation, Read, Request, SessionId, SetWatches, Write, Zxid, opcode, permission,
};

pub(super) const SHARED: [&str; 2] = ["/a", "/b"];

const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;
const ANY_VERSION: i32 = -1;

#[derive(Clone, Debug)]
pub(super) enum Call {
    CreateOwn(u64),
    SetOwn(u64),
    GetOwn,
    Create(&'static str),
    Set(&'static str),
    Delete(&'static str),
    Exists {
        path: &'static str,
        watch: bool,
    },
    /// The watches on nodes that existed, and on those that did not.
    SetWatches {
        zxid: Zxid,
        data: Vec<&'static str>,
        exist: Vec<&'static str>,
    },
    /// With the highest zxid that any client had seen when it was sent.
    Sync(Zxid),
    Close,
}

impl Call {
    /// `number` is unique.
    pub fn draw(rng: &mut Rng, number: u64, highest_zxid: Zxid) -> Call {
        let path = SHARED[rng.below(SHARED.len() as u64) as usize];
        match rng.below(20) {
            0 | 1 => Call::CreateOwn(number),
            2..=4 => Call::SetOwn(number),
            5..=8 => Call::GetOwn,
            9 | 10 => Call::Create(path),
            11 | 12 => Call::Set(path),
            13 => Call::Delete(path),
            14 => Call::Sync(highest_zxid),
            kind => Call::Exists { path, watch: kind.is_multiple_of(2) },
        }
    }

    pub fn is_write(&self) -> bool {
        !matches!(self, Call::GetOwn | Call::Exists { .. } | Call::SetWatches { .. } | Call::Sync(_))
    }

    pub fn packet(&self, session: SessionId, xid: i32) -> Bytes {
        let own = format!("/session-{session:x}");
        let number = match self {
            Call::CreateOwn(number) | Call::SetOwn(number) => number.to_be_bytes(),
            _ => [0; 8],
        };
        let data = Some(&number[..]);
        let write = |operation| Request::Write(Write::Single(operation));
        let create = |path, flags| {
            let acl = vec![Acl::anyone(permission::ALL)];
            write(Operation::Create(Create { opcode: opcode::CREATE, path, data, acl, flags, ttl_ms: None }))
        };
        let set = |path| write(Operation::SetData { path, data, version: ANY_VERSION });
        let paths = |paths: &[&'static str]| paths.iter().map(|path| (*path).into()).collect();
        let request = match *self {
            Call::CreateOwn(_) => create(own.into(), EPHEMERAL),
            Call::SetOwn(_) => set(own.into()),
            Call::GetOwn => Request::Read(Read::GetData { path: own.into(), watch: false }),
            Call::Create(path) => create(path.into(), PERSISTENT),
            Call::Set(path) => set(path.into()),
            Call::Delete(path) => write(Operation::Delete { path: path.into(), version: ANY_VERSION }),
            Call::Exists { path, watch } => Request::Read(Read::Exists { path: path.into(), watch }),
            Call::SetWatches { zxid, ref data, ref exist } => {
                let watches =
                    SetWatches { zxid, data: paths(data), exist: paths(exist), ..SetWatches::default() };
                Request::Read(Read::SetWatches(watches))
            }
            Call::Sync(_) => Request::Sync { path: "/".into() },
            Call::Close => Request::Write(Write::CloseSession),
        };
        packet(|out| request.encode(xid, out))
    }
}

/// What `encode` writes, without the length in front.
pub(super) fn packet(encode: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = Vec::new();
    encode(&mut out);
    Bytes::from(out).slice(size_of::<i32>()..)
}
