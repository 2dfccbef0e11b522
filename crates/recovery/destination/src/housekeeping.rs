//! The keys of `system` that a cluster writes by itself. A backup does not count them, and a restore does not take them for data.

const FENCES: [&str; 2] = ["coordinator/v1/epoch", "restored"];

/// Whether `system` may have this key although no client has used a service. The registry enters the members and agents by itself.
pub fn is_housekeeping(key: &[u8]) -> bool {
    let parts = str::from_utf8(key)
        .ok()
        .and_then(|key| key.strip_prefix("registry/catalog/"))
        .map(|rest| rest.split('/').collect::<Vec<_>>());
    match parts.as_deref() {
        Some(["version", ..] | ["v1", "node", _] | ["v1", "check", _, "serfHealth"]) => true,
        Some(["v1", "instance", _, id]) => id.starts_with("consul:"),
        _ => is_fence(key),
    }
}

/// Whether this key of `system` fences its services, and so must not go back.
pub fn is_fence(key: &[u8]) -> bool {
    FENCES.iter().any(|known| known.as_bytes() == key)
}
