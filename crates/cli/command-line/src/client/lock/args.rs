//! The options of `althing lock`.

use std::time::Duration;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use lock_service::api::Kind;

use crate::client::show::parse_lease_id;

/// `althing lock`.
#[derive(Clone, Debug, Args)]
pub struct LockArgs {
    /// The lock's name
    pub(super) name: String,
    /// consensus: etcd's fair lock; token: refused if held; ticket: prints its place in the queue; read, write: shared and
    /// exclusive; semaphore: up to --permits holders
    #[arg(long, default_value = "consensus", value_parser = kind_parser())]
    pub(super) kind: Kind,
    /// Maximum number of concurrent holders of the semaphore
    #[arg(long, value_name = "N", required_if_eq("kind", "semaphore"))]
    pub(super) permits: Option<u32>,
    /// Join a semaphore that is in use with other permits; the new number holds once those ahead have left
    #[arg(long, requires = "permits")]
    pub(super) resize: bool,
    /// Lock lease TTL: the lock is released this long after a crash
    #[arg(long, value_name = "DURATION", default_value_t = 10, value_parser = crate::duration::seconds(1..=i64::MAX))]
    pub(super) ttl: i64,
    /// Give up after this long, such as 30s, with exit code 75; 0s: do not wait [default: wait for ever]
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    pub(super) timeout: Option<Duration>,
    /// Use this lease, such as $ALTHING_LEASE inside another lock: allows re-entry and detects deadlocks
    #[arg(long, value_name = "ID", value_parser = parse_lease_id, conflicts_with = "ttl")]
    pub(super) lease: Option<i64>,
    /// If the lease expires, grant the lock to nobody for this long
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::seconds(0..=u32::MAX))]
    pub(super) lock_delay: Option<u32>,
    /// Keep the lock taken for at least this long, even if the command ends sooner
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::seconds(0..=u32::MAX))]
    pub(super) min_hold: Option<u32>,
    /// What `althing locks` shows about this holder [default: user, host and process id]
    #[arg(long, value_name = "TEXT")]
    pub(super) label: Option<String>,
    /// The command to run while holding the lock [default: hold it until interrupted]
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<String>,
}

impl LockArgs {
    /// Whether etcd's API can do all that is asked.
    pub(super) fn is_plain(&self) -> bool {
        let LockArgs {
            kind,
            permits,
            timeout,
            lease,
            lock_delay,
            min_hold,
            label,
            name: _,
            resize: _,
            ttl: _,
            command: _,
        } = self;
        matches!(
            (kind, permits, timeout, lease, lock_delay, min_hold, label),
            (Kind::Consensus, None, None, None, None, None, None)
        )
    }
}

fn kind_parser() -> impl TypedValueParser<Value = Kind> {
    PossibleValuesParser::new(Kind::ALL.map(Kind::name)).try_map(|name| name.parse::<Kind>())
}
