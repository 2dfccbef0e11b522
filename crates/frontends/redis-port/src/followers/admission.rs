//! Decides what a follower can hold, and remembers those that were refused for it.

use std::time::Duration;

use redis_machine::fallback::Registration;
use redis_machine::replication::{FollowerLimits, Unsupported};
use redis_store::RedisModel;
use serving::health::{Condition, Report};
use tokio::time::Instant;
use types::sync::lock;

use super::Followers;
use super::handshake::Capabilities;
use crate::hub::Hub;

/// The first release of Valkey that has hash fields that expire.
const VALKEY_WITH_EXPIRING_FIELDS: u32 = 9;

/// A server that is refused tries again every second. After this long it has gone.
const REFUSAL_SHOWN: Duration = Duration::from_secs(10);

const REFUSALS_KEPT: usize = 64;

/// Who follows.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    /// Where it says that it serves.
    pub(super) host: String,
    pub(super) port: u16,
    /// Set if it is the keyspace's fallback.
    pub(super) registration: Option<Registration>,
    pub(super) limits: FollowerLimits,
}

#[derive(Debug)]
pub(super) struct Refusal {
    follower: Identity,
    reason: Unsupported,
    at: Instant,
}

impl Identity {
    fn is_same(&self, other: &Identity) -> bool {
        self.host == other.host && self.port == other.port
    }
}

/// Redis 7.0 and 7.4 introduce themselves alike, so a server counts as the older unless the keyspace says otherwise. Tools get everything.
pub(super) fn presumed_limits(hub: &Hub, said: &Capabilities) -> FollowerLimits {
    let is_server = said.port != 0 && said.reads_end_mark && said.takes_new_id;
    let has_field_expiry = match said.valkey_major {
        Some(major) => major >= VALKEY_WITH_EXPIRING_FIELDS,
        None => !is_server || said.is_redis_8 || hub.has_option(RedisModel::FOLLOWER_VERSION_OPTION, "7.4"),
    };
    if has_field_expiry { FollowerLimits::default() } else { FollowerLimits::without_field_expiry() }
}

impl Followers {
    pub(super) fn note_refusal(&self, follower: &Identity, reason: &Unsupported) {
        self.forget_refusal(follower);
        let mut refusals = lock(&self.refusals);
        refusals.truncate(REFUSALS_KEPT - 1);
        refusals.push_front(Refusal {
            follower: follower.clone(),
            reason: reason.clone(),
            at: Instant::now(),
        });
    }

    pub(super) fn forget_refusal(&self, follower: &Identity) {
        lock(&self.refusals).retain(|it| !it.follower.is_same(follower));
    }

    /// Such a follower needs a snapshot. If it resumed, it would come to the same command again.
    pub(super) fn was_refused(&self, follower: &Identity) -> bool {
        lock(&self.refusals).iter().any(|it| it.follower.is_same(follower))
    }

    /// Why the fallback is being refused here.
    pub(super) fn refusal_of(&self, server: &Registration) -> Option<Unsupported> {
        let refusals = lock(&self.refusals);
        let refusal = refusals.iter().find(|it| it.follower.registration.as_ref() == Some(server))?;
        (refusal.at.elapsed() < REFUSAL_SHOWN).then(|| refusal.reason.clone())
    }

    /// Reports the other followers that are being refused.
    pub(crate) fn report_refusals(&self, keyspace: &str, report: &mut Report) {
        for Refusal { follower, reason, at } in lock(&self.refusals).iter() {
            if follower.registration.is_none() && at.elapsed() < REFUSAL_SHOWN {
                let Identity { host, port, .. } = follower;
                let cause = format!(
                    "the follower {host}:{port} of the Redis keyspace {keyspace} is cut off: {reason}"
                );
                let advice = format!(
                    "upgrade it, or HPERSIST those fields; if no follower is older than Redis 7.4, run `althing keyspace update {keyspace} --set follower-version=7.4`"
                );
                report.add(Condition::warning("follower_cut_off", cause, advice).in_keyspace(keyspace));
            }
        }
    }
}
