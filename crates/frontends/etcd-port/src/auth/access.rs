//! The access level that each RPC requires. Permissions on keys are checked by the store (`etcd_machine::needs_of`).

use crate::method::Method;

/// Who may call an RPC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessLevel {
    /// Anybody.
    Public,
    /// Anybody; each request on the stream is checked, and refused inside the stream.
    Stream,
    /// Any user. The store looks at what they ask for.
    User,
    /// Those with this built-in role, or `root`.
    BuiltIn(&'static str),
    /// Those with role `root`.
    Root,
}

/// There is no default, so that a new RPC does not compile until it is listed.
pub(crate) fn access_level(method: Method) -> AccessLevel {
    use Method::*;
    match method {
        // How to get in, and whether one has to.
        Authenticate | AuthStatus | HealthCheck | HealthWatch => AccessLevel::Public,
        // What stands in this repository.
        Reflect | ReflectAlpha => AccessLevel::Public,
        Watch => AccessLevel::Stream,
        Range | RangeStream | Put | DeleteRange | Txn => AccessLevel::User,
        LeaseGrant | LeaseRevoke | LeaseKeepAlive | LeaseTimeToLive | LeaseLeases => AccessLevel::User,
        Lock | Unlock | Campaign | Proclaim | Leader | Observe | Resign => AccessLevel::User,
        // Changing alarms takes more; the handler looks at what is asked.
        MemberList | Status | Alarm => AccessLevel::User,
        // Of oneself, and of roles that one has; the store looks at whom it is about.
        UserGet | RoleGet | ListGrants => AccessLevel::User,
        Snapshot => AccessLevel::BuiltIn(etcd_machine::BACKUP_ROLE),
        Hash | HashKv => AccessLevel::BuiltIn(etcd_machine::MONITORING_ROLE),
        Import | Compact | Defragment | MoveLeader | Downgrade => AccessLevel::Root,
        MemberAdd | MemberRemove | MemberUpdate | MemberPromote => AccessLevel::Root,
        AuthEnable | AuthDisable | ChangeGrant => AccessLevel::Root,
        UserAdd | UserList | UserDelete | UserChangePassword | UserGrantRole | UserRevokeRole => {
            AccessLevel::Root
        }
        RoleAdd | RoleList | RoleDelete | RoleGrantPermission | RoleRevokePermission => AccessLevel::Root,
    }
}
