//! What a client sends after the handshake.

#![expect(missing_docs, reason = "the fields have ZooKeeper's names")]

use std::borrow::Cow;

use super::codes::opcode;
use super::records::{Acl, Zxid};

/// A path as it was sent. It may be invalid.
pub type Path<'a> = Cow<'a, str>;

/// One packet, without its xid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    Write(Write<'a>),
    Read(Read<'a>),
    Sync {
        path: Path<'a>,
    },
    Ping,
    Auth {
        scheme: Cow<'a, str>,
        secret: Option<&'a [u8]>,
    },
    Sasl {
        token: &'a [u8],
    },
    /// An opcode that clients may not send.
    Unknown(i32),
}

/// A request that goes through the log, and uses up a zxid even if it fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write<'a> {
    Single(Operation<'a>),
    Multi(Vec<Operation<'a>>),
    SetAcl { path: Path<'a>, acl: Vec<Acl>, version: i32 },
    Reconfig,
    CloseSession,
}

impl Write<'_> {
    /// Whether it creates a node or sets one's data.
    pub fn stores_data(&self) -> bool {
        let stores =
            |operation: &Operation<'_>| matches!(operation, Operation::Create(_) | Operation::SetData { .. });
        match self {
            Write::Single(operation) => stores(operation),
            Write::Multi(operations) => operations.iter().any(stores),
            Write::SetAcl { .. } | Write::Reconfig | Write::CloseSession => false,
        }
    }
}

/// What a multi may contain. A version of -1 matches any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation<'a> {
    Create(Create<'a>),
    Delete { path: Path<'a>, version: i32 },
    SetData { path: Path<'a>, data: Option<&'a [u8]>, version: i32 },
    Check { path: Path<'a>, version: i32 },
}

/// Any of the four opcodes that create a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create<'a> {
    pub opcode: i32,
    pub path: Path<'a>,
    pub data: Option<&'a [u8]>,
    pub acl: Vec<Acl>,
    /// 0 persistent, 1 ephemeral, 2 sequential, 3 ephemeral and sequential, 4 container, 5 TTL, 6 TTL and sequential.
    pub flags: i32,
    /// Only [`opcode::CREATE_TTL`] has one.
    pub ttl_ms: Option<i64>,
}

/// A request that the client's own member answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Read<'a> {
    Exists {
        path: Path<'a>,
        watch: bool,
    },
    GetData {
        path: Path<'a>,
        watch: bool,
    },
    GetChildren {
        path: Path<'a>,
        watch: bool,
        with_stat: bool,
    },
    GetAcl {
        path: Path<'a>,
    },
    GetAllChildrenNumber {
        path: Path<'a>,
    },
    GetEphemerals {
        prefix: Path<'a>,
    },
    /// Of `GetData`, and of `GetChildren` without a Stat.
    Multi(Vec<Read<'a>>),
    WhoAmI,
    /// Mode 0 is persistent, 1 is persistent and recursive.
    AddWatch {
        path: Path<'a>,
        mode: i32,
    },
    /// Kind 1 is children, 2 data, 3 any, 4 persistent, 5 recursive.
    CheckWatches {
        path: Path<'a>,
        kind: i32,
    },
    RemoveWatches {
        path: Path<'a>,
        kind: i32,
    },
    SetWatches(SetWatches<'a>),
}

/// The watches that a client had on its previous connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetWatches<'a> {
    /// The last write that it saw there.
    pub zxid: Zxid,
    pub data: Vec<Path<'a>>,
    pub exist: Vec<Path<'a>>,
    pub child: Vec<Path<'a>>,
    pub persistent: Vec<Path<'a>>,
    pub recursive: Vec<Path<'a>>,
}

impl Request<'_> {
    /// ZooKeeper's name of the operation. Variants such as `create2` have the name of the original.
    pub fn name(&self) -> &'static str {
        match self {
            Request::Write(write) => write.name(),
            Request::Read(read) => read.name(),
            Request::Sync { .. } => "sync",
            Request::Ping => "ping",
            Request::Auth { .. } => "auth",
            Request::Sasl { .. } => "sasl",
            Request::Unknown(_) => "unknown",
        }
    }

    pub(super) fn opcode(&self) -> i32 {
        match self {
            Request::Write(Write::Single(operation)) => operation.opcode(),
            Request::Write(Write::Multi(_)) => opcode::MULTI,
            Request::Write(Write::SetAcl { .. }) => opcode::SET_ACL,
            Request::Write(Write::Reconfig) => opcode::RECONFIG,
            Request::Write(Write::CloseSession) => opcode::CLOSE_SESSION,
            Request::Read(read) => read.opcode(),
            Request::Sync { .. } => opcode::SYNC,
            Request::Ping => opcode::PING,
            Request::Auth { .. } => opcode::AUTH,
            Request::Sasl { .. } => opcode::SASL,
            Request::Unknown(opcode) => *opcode,
        }
    }
}

impl Write<'_> {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Write::Single(Operation::Create(_)) => "create",
            Write::Single(Operation::Delete { .. }) => "delete",
            Write::Single(Operation::SetData { .. }) => "setData",
            Write::Single(Operation::Check { .. }) => "check",
            Write::Multi(_) => "multi",
            Write::SetAcl { .. } => "setACL",
            Write::Reconfig => "reconfig",
            Write::CloseSession => "closeSession",
        }
    }
}

impl Operation<'_> {
    pub(crate) fn opcode(&self) -> i32 {
        match self {
            Operation::Create(create) => create.opcode,
            Operation::Delete { .. } => opcode::DELETE,
            Operation::SetData { .. } => opcode::SET_DATA,
            Operation::Check { .. } => opcode::CHECK,
        }
    }
}

impl Read<'_> {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Read::Exists { .. } => "exists",
            Read::GetData { .. } => "getData",
            Read::GetChildren { .. } => "getChildren",
            Read::GetAcl { .. } => "getACL",
            Read::GetAllChildrenNumber { .. } => "getAllChildrenNumber",
            Read::GetEphemerals { .. } => "getEphemerals",
            Read::Multi(_) => "multiRead",
            Read::WhoAmI => "whoAmI",
            Read::AddWatch { .. } => "addWatch",
            Read::CheckWatches { .. } => "checkWatches",
            Read::RemoveWatches { .. } => "removeWatches",
            Read::SetWatches(_) => "setWatches",
        }
    }

    pub(crate) fn opcode(&self) -> i32 {
        match self {
            Read::Exists { .. } => opcode::EXISTS,
            Read::GetData { .. } => opcode::GET_DATA,
            Read::GetChildren { with_stat: false, .. } => opcode::GET_CHILDREN,
            Read::GetChildren { with_stat: true, .. } => opcode::GET_CHILDREN2,
            Read::GetAcl { .. } => opcode::GET_ACL,
            Read::GetAllChildrenNumber { .. } => opcode::GET_ALL_CHILDREN_NUMBER,
            Read::GetEphemerals { .. } => opcode::GET_EPHEMERALS,
            Read::Multi(_) => opcode::MULTI_READ,
            Read::WhoAmI => opcode::WHO_AM_I,
            Read::AddWatch { .. } => opcode::ADD_WATCH,
            Read::CheckWatches { .. } => opcode::CHECK_WATCHES,
            Read::RemoveWatches { .. } => opcode::REMOVE_WATCHES,
            Read::SetWatches(_) => opcode::SET_WATCHES2,
        }
    }
}
