//! Every error that a client can get: its gRPC code and its text.
//!
//! Client libraries of etcd recognise an error by its *text*, so these strings are part of the API
//! (`rpctypes` in etcd's source). One table, nothing assembled elsewhere.

use serving::Interruption;
use serving::login::PasswordError;
use tonic::{Code, Status};

/// A refusal with etcd's code and text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Refusal(pub Code, pub &'static str);

pub(crate) const EMPTY_KEY: Refusal = Refusal(Code::InvalidArgument, "etcdserver: key is not provided");
pub(crate) const KEY_NOT_FOUND: Refusal = Refusal(Code::InvalidArgument, "etcdserver: key not found");
pub(crate) const VALUE_PROVIDED: Refusal = Refusal(Code::InvalidArgument, "etcdserver: value is provided");
pub(crate) const LEASE_PROVIDED: Refusal = Refusal(Code::InvalidArgument, "etcdserver: lease is provided");
pub(crate) const TOO_MANY_OPS: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: too many operations in txn request");
pub(crate) const DUPLICATE_KEY: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: duplicate key given in txn request");
pub(crate) const INVALID_SORT_OPTION: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: invalid sort option");
pub(crate) const STREAM_SORTED: Refusal =
    Refusal(Code::Unimplemented, "RangeStream does not support custom sort orders");
pub(crate) const STREAM_FILTERED: Refusal =
    Refusal(Code::Unimplemented, "RangeStream does not support revision filters");
pub(crate) const REQUEST_TOO_LARGE: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: request is too large");
pub(crate) const COMPACTED: Refusal =
    Refusal(Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted");
pub(crate) const FUTURE_REVISION: Refusal =
    Refusal(Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision");
pub(crate) const REVISION_EXISTS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: the revision to import exists already");
pub(crate) const SENSELESS_HISTORY: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: the history to import makes no sense");
pub(crate) const LEASE_TTL_TOO_LARGE: Refusal = Refusal(Code::OutOfRange, "etcdserver: too large lease TTL");
pub(crate) const LEASE_NOT_FOUND: Refusal = Refusal(Code::NotFound, "etcdserver: requested lease not found");
pub(crate) const LEASE_EXISTS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: lease already exists");
pub(crate) const NO_SPACE: Refusal =
    Refusal(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded");
pub(crate) const CORRUPT: Refusal = Refusal(Code::DataLoss, "etcdserver: corrupt cluster");
pub(crate) const TOO_MANY_REQUESTS: Refusal =
    Refusal(Code::ResourceExhausted, "etcdserver: too many requests");
pub(crate) const AUTH_NOT_ENABLED: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: authentication is not enabled");
pub(crate) const ROOT_USER_MISSING: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: root user does not exist");
pub(crate) const ROOT_ROLE_MISSING: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: root user does not have root role");
pub(crate) const USER_EXISTS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: user name already exists");
pub(crate) const USER_EMPTY: Refusal = Refusal(Code::InvalidArgument, "etcdserver: user name is empty");
pub(crate) const USER_NOT_FOUND: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: user name not found");
pub(crate) const ROLE_EXISTS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: role name already exists");
pub(crate) const ROLE_EMPTY: Refusal = Refusal(Code::InvalidArgument, "etcdserver: role name is empty");
pub(crate) const ROLE_NOT_FOUND: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: role name not found");
pub(crate) const AUTH_FAILED: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password");
pub(crate) const PERMISSION_NOT_GIVEN: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: permission not given");
pub(crate) const PERMISSION_DENIED: Refusal =
    Refusal(Code::PermissionDenied, "etcdserver: permission denied");
pub(crate) const ROLE_NOT_GRANTED: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: role is not granted to the user");
pub(crate) const PERMISSION_NOT_GRANTED: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: permission is not granted to the role");
pub(crate) const INVALID_AUTH_TOKEN: Refusal =
    Refusal(Code::Unauthenticated, "etcdserver: invalid auth token");
/// As etcd passes it on.
pub(crate) const VERIFY_ONLY: Refusal =
    Refusal(Code::Unknown, "auth: token signing attempted with verify-only key");
pub(crate) const INVALID_AUTH_MGMT: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: invalid auth management");
pub(crate) const AUTH_OLD_REVISION: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: revision of auth store is old");
pub(crate) const NO_HASH: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: hashedPassword is not a bcrypt hash in base64");
/// As Go's bcrypt words it, which etcd passes on.
pub(crate) const PASSWORD_TOO_LONG: Refusal =
    Refusal(Code::Unknown, "bcrypt: password length exceeds 72 bytes");
pub(crate) const MEMBER_NOT_FOUND: Refusal = Refusal(Code::NotFound, "etcdserver: member not found");
pub(crate) const MEMBER_EXISTS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: member ID already exist");
pub(crate) const PEER_URL_EXISTS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: Peer URLs already exists");
pub(crate) const MEMBER_BAD_URLS: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: given member URLs are invalid");
pub(crate) const NOT_ENOUGH_STARTED: Refusal = Refusal(
    Code::FailedPrecondition,
    "etcdserver: re-configuration failed due to not enough started members",
);
pub(crate) const MEMBER_NOT_LEARNER: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: can only promote a learner member");
pub(crate) const LEARNER_NOT_READY: Refusal = Refusal(
    Code::FailedPrecondition,
    "etcdserver: can only promote a learner member which is in sync with leader",
);
pub(crate) const TOO_MANY_LEARNERS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: too many learner members in cluster");
pub(crate) const TOO_MANY_MEMBERS: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: too many members in cluster");
pub(crate) const TOO_MANY_GRANTS: Refusal = Refusal(
    Code::InvalidArgument,
    "etcdserver: a role's permissions, or a user's role names, must not exceed 8 MiB together",
);
pub(crate) const NOT_FOR_LEARNER: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: rpc not supported for learner");
pub(crate) const NO_VERSION: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: wrong downgrade target version format");
pub(crate) const BAD_DOWNGRADE_TARGET: Refusal =
    Refusal(Code::InvalidArgument, "etcdserver: invalid downgrade target version");
pub(crate) const NO_DOWNGRADE: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: no inflight downgrade job");
pub(crate) const UNHEALTHY: Refusal = Refusal(Code::Unavailable, "etcdserver: unhealthy cluster");
pub(crate) const NOT_LEADER: Refusal = Refusal(Code::FailedPrecondition, "etcdserver: not leader");
pub(crate) const BAD_LEADER_TRANSFEREE: Refusal =
    Refusal(Code::FailedPrecondition, "etcdserver: bad leader transferee");
pub(crate) const TRANSFER_TIMED_OUT: Refusal =
    Refusal(Code::Unknown, "etcdserver: request timed out, leader transfer took too long");
pub(crate) const NO_LEADER: Refusal = Refusal(Code::Unavailable, "etcdserver: no leader");
pub(crate) const TIMED_OUT: Refusal = Refusal(Code::Unavailable, "etcdserver: request timed out");
pub(crate) const APPLY_TOO_SLOW: Refusal =
    Refusal(Code::Unavailable, "etcdserver: request timed out, waiting for the applied index took too long");
pub(crate) const STOPPED: Refusal = Refusal(Code::Unavailable, "etcdserver: server stopped");
/// etcd has no such error. Its clients resume a stream after any that is `Unavailable`.
pub(crate) const REPLACED: Refusal = Refusal(Code::Unavailable, "etcdserver: another cluster has taken over");
pub(crate) const DEADLINE_EXCEEDED: Refusal = Refusal(Code::DeadlineExceeded, "context deadline exceeded");

// The Lock and Election services answer with the texts of etcd's client-side recipes, which carry no code.
pub(crate) const SESSION_EXPIRED: Refusal = Refusal(Code::Unknown, "mutex: session is expired");
pub(crate) const ELECTION_NOT_LEADER: Refusal = Refusal(Code::Unknown, "election: not leader");
pub(crate) const ELECTION_NO_LEADER: Refusal = Refusal(Code::Unknown, "election: no leader");
pub(crate) const LEADER_REQUIRED: Refusal = Refusal(Code::Unknown, "\"leader\" field must be provided");

/// Why a watch was not created; `WatchResponse.cancel_reason`.
pub(crate) const WATCH_RANGE_EMPTY: &str = "mvcc: watcher range is empty";
/// Likewise.
pub(crate) const WATCH_ID_TAKEN: &str = "mvcc: duplicate watch ID provided on the WatchStream";

impl From<Refusal> for Status {
    fn from(Refusal(code, text): Refusal) -> Status {
        Status::new(code, text)
    }
}

/// Why a keyspace cannot be served, or the members of all keyspaces cannot be changed.
pub(crate) fn of_keyspace(error: keyspaces::KeyspaceError) -> Status {
    use keyspaces::{KeyspaceError, VoterChangeError};
    let code = match &error {
        KeyspaceError::Voters(VoterChangeError::Unknown(_)) => return MEMBER_NOT_FOUND.into(),
        KeyspaceError::Voters(VoterChangeError::Unhealthy) => return UNHEALTHY.into(),
        KeyspaceError::NotFound(_) => Code::NotFound,
        KeyspaceError::Unavailable(_) => Code::Unavailable,
        KeyspaceError::Unfinished(_) => Code::DeadlineExceeded,
        _ => Code::FailedPrecondition,
    };
    Status::new(code, format!("etcdserver: {error}"))
}

/// What the state machine, or a check before it, refused.
pub(crate) fn of_kv(error: etcd_machine::KvError) -> Status {
    use etcd_machine::KvError;
    let refusal = match error {
        KvError::EmptyKey => EMPTY_KEY,
        KvError::KeyTooLong => REQUEST_TOO_LARGE,
        KvError::NameTooLong => return Status::invalid_argument(format!("etcdserver: {error}")),
        KvError::ResponseTooLarge => return Status::resource_exhausted(format!("etcdserver: {error}")),
        KvError::KeyNotFound => KEY_NOT_FOUND,
        KvError::ValueProvided => VALUE_PROVIDED,
        KvError::LeaseProvided => LEASE_PROVIDED,
        KvError::TooManyOps => TOO_MANY_OPS,
        KvError::DuplicateKey => DUPLICATE_KEY,
        KvError::InvalidSortOption => INVALID_SORT_OPTION,
        KvError::Compacted => COMPACTED,
        KvError::FutureRevision => FUTURE_REVISION,
        KvError::LeaseNotFound => LEASE_NOT_FOUND,
        KvError::LeaseExists => LEASE_EXISTS,
        KvError::LeaseTtlTooLarge => LEASE_TTL_TOO_LARGE,
        KvError::RevisionExists => REVISION_EXISTS,
        KvError::SenselessHistory => SENSELESS_HISTORY,
        KvError::NoSpace => NO_SPACE,
        KvError::Corrupt => CORRUPT,
        KvError::Locked => return Status::unavailable(format!("etcdserver: {error}")),
        KvError::Auth(error) => of_auth(error),
        KvError::Undecodable => return Status::internal(format!("etcdserver: {error}")),
    };
    refusal.into()
}

fn of_auth(error: etcd_machine::AuthError) -> Refusal {
    use etcd_machine::AuthError;
    match error {
        AuthError::RootUserMissing => ROOT_USER_MISSING,
        AuthError::RootRoleMissing => ROOT_ROLE_MISSING,
        AuthError::UserEmpty => USER_EMPTY,
        AuthError::UserExists => USER_EXISTS,
        AuthError::UserNotFound => USER_NOT_FOUND,
        AuthError::RoleEmpty => ROLE_EMPTY,
        AuthError::RoleExists => ROLE_EXISTS,
        AuthError::RoleNotFound => ROLE_NOT_FOUND,
        AuthError::RoleNotGranted => ROLE_NOT_GRANTED,
        AuthError::PermissionNotGranted => PERMISSION_NOT_GRANTED,
        AuthError::InvalidManagement | AuthError::Credential(_) => INVALID_AUTH_MGMT,
        AuthError::Denied => PERMISSION_DENIED,
        AuthError::OldRevision => AUTH_OLD_REVISION,
    }
}

/// Why a command has no outcome. A write that may have happened is "request timed out", which no client
/// library retries by itself.
pub(crate) fn of_propose(error: node::ProposeError) -> Status {
    use node::ProposeError;
    let refusal = match error {
        ProposeError::NoLeader => NO_LEADER,
        ProposeError::Busy => TOO_MANY_REQUESTS,
        ProposeError::Unknown => TIMED_OUT,
        ProposeError::Stopped => STOPPED,
        // The only refusal of a write that makes etcd's Go client try its next endpoint.
        ProposeError::ReadOnly => NOT_FOR_LEARNER,
    };
    refusal.into()
}

/// Why the members, or who leads, were not changed.
pub(crate) fn of_admin_error(error: node::AdminError) -> Status {
    use consensus::{ChangeRefusal, Refusal as Core};
    use node::AdminError;
    let refusal = match error {
        AdminError::Unknown => TIMED_OUT,
        AdminError::Stopped => STOPPED,
        AdminError::Refused(refusal) => match refusal {
            Core::NoLeader => NO_LEADER,
            Core::NotLeader => NOT_LEADER,
            Core::Busy | Core::Transferring => TOO_MANY_REQUESTS,
            Core::Unsupported => return unsupported(&refusal.to_string()),
            Core::Change(change) => match change {
                ChangeRefusal::Exists(_) => MEMBER_EXISTS,
                ChangeRefusal::Unknown(_) => MEMBER_NOT_FOUND,
                ChangeRefusal::NotLearner(_) => MEMBER_NOT_LEARNER,
                ChangeRefusal::NotCaughtUp(_) => LEARNER_NOT_READY,
                ChangeRefusal::LastVoter => NOT_ENOUGH_STARTED,
                // Another change that cannot be finished in the time of a request lacks a quorum.
                ChangeRefusal::Pending | ChangeRefusal::Unhealthy => UNHEALTHY,
            },
        },
    };
    refusal.into()
}

/// The error that ends a stream or a wait.
pub(crate) fn of_interruption(interruption: Interruption) -> Status {
    match interruption {
        Interruption::Stopping => STOPPED.into(),
        Interruption::CutOff => NO_LEADER.into(),
        Interruption::Replaced => REPLACED.into(),
    }
}

/// Why a linearizable read could not be served.
pub(crate) fn of_barrier(error: node::ReadError) -> Status {
    use node::ReadError;
    let refusal = match error {
        ReadError::NoLeader => NO_LEADER,
        ReadError::TimedOut => TIMED_OUT,
        ReadError::Stopped => STOPPED,
        ReadError::ReadOnly => NOT_FOR_LEARNER,
    };
    refusal.into()
}

/// Why the state's files were not rewritten.
pub(crate) fn of_defragment(error: etcd_store::DefragmentError) -> Status {
    let code = match error {
        etcd_store::DefragmentError::NoRoom { .. } => Code::ResourceExhausted,
        etcd_store::DefragmentError::Engine(_) => Code::Internal,
        etcd_store::DefragmentError::Interrupted => Code::Unavailable,
    };
    Status::new(code, format!("etcdserver: cannot defragment: {error}"))
}

/// Why the local state could not be read.
pub(crate) fn of_read(error: etcd_machine::ReadError) -> Status {
    match error {
        etcd_machine::ReadError::Kv(error) => of_kv(error),
        etcd_machine::ReadError::Incomplete => APPLY_TOO_SLOW.into(),
        etcd_machine::ReadError::Engine(error) => {
            tracing::error!(%error, "the state cannot be read");
            Status::internal(format!("etcdserver: {error}"))
        }
    }
}

/// Nothing more fits below a prefix. The code is that of [`NO_SPACE`]; etcd has no such quotas.
pub(crate) fn prefix_full(prefix: &[u8]) -> Status {
    let prefix = String::from_utf8_lossy(prefix);
    Status::resource_exhausted(format!(
        "etcdserver: the quota of {prefix:?} is exceeded; delete something there, or raise --prefix-quotas"
    ))
}

/// An RPC that this version does not carry out.
pub(crate) fn unsupported(what: &str) -> Status {
    Status::unimplemented(format!("etcdserver: not supported by this version of Althing: {what}"))
}

/// The status for a password that was not hashed or checked.
pub(crate) fn of_password(error: PasswordError) -> Status {
    match error {
        PasswordError::TooLong => PASSWORD_TOO_LONG,
        PasswordError::Throttled => TOO_MANY_REQUESTS,
        PasswordError::InvalidHash => NO_HASH,
        PasswordError::Stopped => STOPPED,
    }
    .into()
}

/// The status of a request that a budget of the member refuses.
pub(crate) fn of_shortage(shortage: budget::Shortage) -> Status {
    Status::resource_exhausted(format!("etcdserver: {shortage}"))
}

/// The status of a request or a read for which this member alone has no memory. It must have had no effect.
pub(crate) fn of_own_shortage(shortage: budget::Shortage) -> Status {
    if budget::withdrawal::sends_clients_away() {
        return NO_LEADER.into();
    }
    let mut status = of_shortage(shortage);
    let flag = tonic::metadata::MetadataValue::from_static("true");
    status.metadata_mut().insert(etcd_proto::MEMBER_REFUSAL_METADATA, flag);
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_machine::KvError;

    /// etcd-api.md §4.10: codes and texts as a client sees them.
    #[test]
    fn refusals_carry_the_codes_and_texts_of_etcd() {
        let table = [
            (KvError::EmptyKey, Code::InvalidArgument, "etcdserver: key is not provided"),
            (KvError::KeyNotFound, Code::InvalidArgument, "etcdserver: key not found"),
            (KvError::DuplicateKey, Code::InvalidArgument, "etcdserver: duplicate key given in txn request"),
            (KvError::TooManyOps, Code::InvalidArgument, "etcdserver: too many operations in txn request"),
            (KvError::Compacted, Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
            (
                KvError::FutureRevision,
                Code::OutOfRange,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            (KvError::LeaseNotFound, Code::NotFound, "etcdserver: requested lease not found"),
            (KvError::LeaseExists, Code::FailedPrecondition, "etcdserver: lease already exists"),
            (KvError::LeaseTtlTooLarge, Code::OutOfRange, "etcdserver: too large lease TTL"),
        ];
        for (error, code, text) in table {
            let status = of_kv(error);
            assert_eq!((status.code(), status.message()), (code, text));
        }
    }

    #[test]
    fn a_write_of_unknown_outcome_is_a_timeout() {
        let status = of_propose(node::ProposeError::Unknown);
        assert_eq!((status.code(), status.message()), (Code::Unavailable, "etcdserver: request timed out"));
    }
}
