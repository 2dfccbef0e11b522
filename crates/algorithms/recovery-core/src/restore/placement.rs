//! Whether a cluster can host a keyspace as its backup describes it.

/// What a keyspace needs, and the cluster lacks.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unplaceable {
    /// A member for each replica.
    #[error("needs {0} members")]
    Members(u32),
    /// A member in the zone of its leaders.
    #[error("needs a member in zone {0}")]
    Zone(String),
}

/// `zones` has an item for each member that may take a replica.
///
/// # Errors
/// What those members lack.
pub fn check_placement(
    replicas: Option<u32>,
    leader_zone: Option<&str>,
    zones: &[Option<String>],
) -> Result<(), Unplaceable> {
    match (replicas, leader_zone) {
        (Some(replicas), _) if replicas as usize > zones.len() => Err(Unplaceable::Members(replicas)),
        (_, Some(zone)) if zones.iter().flatten().all(|it| it != zone) => {
            Err(Unplaceable::Zone(zone.to_owned()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keyspace_needs_its_members_and_its_zone() {
        let zones = [Some("a".to_owned()), None];
        assert_eq!(check_placement(Some(2), Some("a"), &zones), Ok(()));
        assert_eq!(check_placement(Some(3), None, &zones), Err(Unplaceable::Members(3)));
        assert_eq!(check_placement(None, Some("b"), &zones), Err(Unplaceable::Zone("b".into())));
    }
}
