//! Names the limit that has refused a write.
//!
//! A request carries one limit: the quota, or the shard's share of its members' memory if that is lower. The machine calls it the quota.
//! Scripts can read and store that text, so it is corrected only on its way to a client.

use crate::shard::Shard;

const QUOTA: &str = "the keyspace's quota";
const EITHER: &str = "the keyspace's quota, or its share of the memory";
const MEMORY: &str = "the keyspace's share of a member's memory";

/// Corrects an error of the machine, or returns `None` if it is right. Without a local `replica`, either limit may be the cause.
pub fn name_true_limit(error: &[u8], replica: impl FnOnce() -> Option<Shard>) -> Option<String> {
    let error = str::from_utf8(error).ok().filter(|text| text.contains("OOM ") && text.contains(QUOTA))?;
    corrected(error, replica().map(|shard| shard.is_bound_by_memory()))
}

fn corrected(error: &str, is_memory: Option<bool>) -> Option<String> {
    match (is_memory, error.contains(EITHER)) {
        (Some(true), true) => Some(error.replace(EITHER, MEMORY)),
        (Some(true), false) => Some(error.replace(QUOTA, MEMORY)),
        (None, false) => Some(error.replace(QUOTA, EITHER)),
        (None, true) | (Some(false), _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_is_blamed_alone_only_if_it_is_known_to_be_the_limit() {
        let causes = |named: &str| {
            let error = format!("OOM above {named}.");
            [Some(true), Some(false), None].map(|is_memory| corrected(&error, is_memory))
        };
        let naming = |cause: &str| Some(format!("OOM above {cause}."));
        assert_eq!(causes(QUOTA), [naming(MEMORY), None, naming(EITHER)]);
        assert_eq!(causes(EITHER), [naming(MEMORY), None, None]);
    }
}
