//! Tells unknown peers from members that this one has not heard of yet.

use std::collections::BTreeMap;
use std::net::IpAddr;

use anomaly_core::Intrusions;
use service_kit::MemberInfo;

/// Samples with a leader for which a peer may be missing from the members. By then its addition would have been applied here.
const GRACE_SAMPLES: u32 = 10;
/// Strangers that are followed at a time.
const STRANGERS_MAX: usize = 64;

/// Those who were let in under an id that is no member's: the address of each, and the samples that it has left.
#[derive(Default)]
pub(crate) struct Strangers(BTreeMap<u64, (IpAddr, u32)>);

impl Strangers {
    /// Takes the peer port's visitors since the last sample.
    pub(crate) fn sample(
        &mut self,
        now_ms: u64,
        node: &node::Handle,
        members: &[MemberInfo],
        rules: &mut Intrusions,
    ) {
        for visitor in node.metrics().take_visitors() {
            match visitor.outcome {
                Err(reason) => rules.unknown_peer(now_ms, visitor.address, &reason),
                Ok(id) if self.0.len() < STRANGERS_MAX => {
                    self.0.entry(id.0).or_insert((visitor.address, GRACE_SAMPLES));
                }
                Ok(_) => {}
            }
        }
        let is_current = node.waiting().is_none() && node.leader().is_some();
        self.0.retain(|id, (address, left)| {
            if members.iter().any(|member| member.id.0 == *id) {
                return false;
            }
            *left -= u32::from(is_current);
            if *left == 0 {
                rules.unknown_peer(
                    now_ms,
                    *address,
                    &format!("it claims the id {id:x}, which no member has"),
                );
            }
            *left > 0
        });
    }
}
