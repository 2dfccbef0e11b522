//! Limits on keys, names and leases.

/// The longest key, in bytes: an escaped key with a revision behind it must fit the 65,000 bytes that our
/// engines take. (etcd's only bound is the size of the request.)
pub const KEY_LEN_MAX: usize = 32_000;

/// The longest name of a user or role, in bytes: its row's key is one byte longer. Lowering it would make members of different
/// versions diverge.
pub const NAME_LEN_MAX: usize = storage::KEY_LEN_MAX - 1;

/// The longest time to live that etcd grants, in seconds (`lease.MaxLeaseTTL`).
pub const LEASE_TTL_MAX_SECONDS: i64 = 9_000_000_000;
