//! The binary form of changes, as they stand in the log: a tag byte and the fields in order.

use crate::users::AuthChange;

types::wire_enum!(AuthChange as "change of users and roles" {
    1 => Enable { token_secret },
    2 => Disable,
    3 => UserAdd { name, password },
    4 => UserDelete { name },
    5 => UserChangePassword { name, password },
    6 => UserGrantRole { user, role },
    7 => UserRevokeRole { user, role },
    8 => RoleAdd { name },
    9 => RoleDelete { name },
    10 => RoleGrantPermission { role, permission },
    11 => RoleRevokePermission { role, key, range_end },
    12 => Credential { user, change },
    13 => Scoped { role, grant, revokes },
    14 => Acl(change),
});
