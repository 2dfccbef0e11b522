//! The numbers of operations, errors, events and permissions.

/// The operations.
#[expect(missing_docs, reason = "they have ZooKeeper's names")]
pub mod opcode {
    pub const CREATE: i32 = 1;
    pub const DELETE: i32 = 2;
    pub const EXISTS: i32 = 3;
    pub const GET_DATA: i32 = 4;
    pub const SET_DATA: i32 = 5;
    pub const GET_ACL: i32 = 6;
    pub const SET_ACL: i32 = 7;
    pub const GET_CHILDREN: i32 = 8;
    pub const SYNC: i32 = 9;
    pub const PING: i32 = 11;
    pub const GET_CHILDREN2: i32 = 12;
    pub const CHECK: i32 = 13;
    pub const MULTI: i32 = 14;
    pub const CREATE2: i32 = 15;
    pub const RECONFIG: i32 = 16;
    pub const CHECK_WATCHES: i32 = 17;
    pub const REMOVE_WATCHES: i32 = 18;
    pub const CREATE_CONTAINER: i32 = 19;
    pub const CREATE_TTL: i32 = 21;
    pub const MULTI_READ: i32 = 22;
    pub const AUTH: i32 = 100;
    pub const SET_WATCHES: i32 = 101;
    pub const SASL: i32 = 102;
    pub const GET_EPHEMERALS: i32 = 103;
    pub const GET_ALL_CHILDREN_NUMBER: i32 = 104;
    pub const SET_WATCHES2: i32 = 105;
    pub const ADD_WATCH: i32 = 106;
    pub const WHO_AM_I: i32 = 107;
    pub const CLOSE_SESSION: i32 = -11;
    pub const ERROR: i32 = -1;
}

/// The bits of [`Acl::permissions`](super::Acl::permissions).
pub mod permission {
    /// Get the data and list the children.
    pub const READ: i32 = 1;
    /// Set the data.
    pub const WRITE: i32 = 2;
    /// Create children.
    pub const CREATE: i32 = 4;
    /// Delete children.
    pub const DELETE: i32 = 8;
    /// Set the ACL.
    pub const ADMIN: i32 = 16;
    /// All of these.
    pub const ALL: i32 = 31;
}

/// Why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// An earlier operation of the same multi failed.
    RuntimeInconsistency = -2,
    /// A field has no meaning, or the reply would be too large.
    Marshalling = -5,
    /// The opcode is unknown.
    Unimplemented = -6,
    /// The path, the flags or the TTL are invalid.
    BadArguments = -8,
    /// The node, or the parent of a new one, does not exist.
    NoNode = -101,
    /// The ACL or the user's roles do not allow it.
    NoAuth = -102,
    /// The node has another version.
    BadVersion = -103,
    /// The parent is ephemeral.
    NoChildrenForEphemerals = -108,
    /// The name is taken.
    NodeExists = -110,
    /// The node has children.
    NotEmpty = -111,
    /// The ACL is empty or has an invalid entry.
    InvalidAcl = -114,
    /// The authentication scheme is not supported, or SASL has failed.
    AuthFailed = -115,
    /// The session belongs to a newer connection.
    SessionMoved = -118,
    /// The server is read-only.
    NotReadOnly = -119,
    /// There is no such watch.
    NoWatcher = -121,
    /// Members are not changed through this protocol.
    ReconfigDisabled = -123,
    /// The client must log in by SASL.
    SaslRequired = -124,
    /// The keyspace is full, or a subtree has reached its hard limit.
    QuotaExceeded = -125,
}

/// What happened to a watched node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// It was created.
    Created = 1,
    /// It was deleted.
    Deleted = 2,
    /// Its data was set.
    DataChanged = 3,
    /// A child was created or deleted.
    ChildrenChanged = 4,
}
