//! What it takes to call an RPC at all. What it takes to touch a key is the store's to say (`kv::needs_of`).

use crate::grpc::Method;

/// Who gets in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Door {
    /// Anybody.
    Open,
    /// Anybody; what they ask for on the stream is refused or granted one by one, in the stream's own words.
    Stream,
    /// Any user. The store looks at what they ask for.
    User,
    /// Those with role `root`.
    Root,
}

/// The line of an RPC. There is no default: one without a line does not compile.
pub(crate) fn door(method: Method) -> Door {
    use Method::*;
    match method {
        // How to get in, and whether one has to.
        Authenticate | AuthStatus | HealthCheck | HealthWatch => Door::Open,
        // What stands in this repository.
        Reflect | ReflectAlpha => Door::Open,
        Watch => Door::Stream,
        Range | RangeStream | Put | DeleteRange | Txn => Door::User,
        LeaseGrant | LeaseRevoke | LeaseKeepAlive | LeaseTimeToLive | LeaseLeases => Door::User,
        Lock | Unlock | Campaign | Proclaim | Leader | Observe | Resign => Door::User,
        // Changing alarms takes more; the handler looks at what is asked.
        MemberList | Status | Alarm => Door::User,
        // Of oneself, and of roles that one has; the store looks at whom it is about.
        UserGet | RoleGet => Door::User,
        Import | Compact | Defragment | Hash | HashKv | Snapshot | MoveLeader | Downgrade => Door::Root,
        MemberAdd | MemberRemove | MemberUpdate | MemberPromote => Door::Root,
        AuthEnable | AuthDisable => Door::Root,
        UserAdd | UserList | UserDelete | UserChangePassword | UserGrantRole | UserRevokeRole => Door::Root,
        RoleAdd | RoleList | RoleDelete | RoleGrantPermission | RoleRevokePermission => Door::Root,
    }
}
