//! The `caller` of a JSON log line. Users filter by it, so it stays as it was released when a crate or a module gets another name.

/// A module's path, and the name under which it logs. A row also covers the modules below it, and the first row that fits counts.
const RELEASED_NAMES: &[(&str, &str)] = &[
    ("anomaly_service", "monitor"),
    ("command_line", "althing"),
    ("etcd_port", "etcd"),
    ("etcd_store", "kv_store"),
    ("gateway_process", "althing::gateway"),
    ("gateway_proxy", "gateway"),
    ("lock_service", "locks"),
    ("member_process", "althing::serve"),
    ("memcached_port", "memcached"),
    ("process_kit::logging", "althing::logging"),
    ("process_kit::notify", "althing::serve::notify"),
    ("process_kit::resources", "althing::serve::run"),
    ("redis_port", "resp"),
    ("registry_agent", "agent"),
    ("registry_catalog", "service_catalog"),
    ("registry_gossip", "membership"),
    ("registry_service", "registry"),
    ("replica_reader", "streams"),
    ("saga_service", "dtm"),
    ("trace_service", "traces"),
    ("trace_spans", "spans"),
    ("transaction_outbox", "coordinator::outbox"),
    ("transaction_service", "coordinator"),
    ("transaction_sql", "coordinator::sql"),
    ("zookeeper_port", "zookeeper"),
];

/// Returns the name that the log shows for an event's target.
pub fn logger_name(target: &str) -> String {
    let renamed = RELEASED_NAMES.iter().find_map(|(module, released)| {
        let below = target.strip_prefix(module)?;
        (below.is_empty() || below.starts_with("::")).then(|| format!("{released}{below}"))
    });
    renamed.unwrap_or_else(|| target.to_owned())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn modules_log_under_their_released_names() {
        for (target, expected) in [
            ("registry_agent", "agent"),
            ("redis_port::connection", "resp::connection"),
            ("member_process::run", "althing::serve::run"),
            ("gateway_process::handover", "althing::gateway::handover"),
            ("process_kit::notify", "althing::serve::notify"),
            ("redis_portal", "redis_portal"),
            ("node::disk", "node::disk"),
            ("audit", "audit"),
        ] {
            assert_eq!(logger_name(target), expected);
        }
    }

    #[test]
    fn every_row_names_a_module_that_exists() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for (module, _) in RELEASED_NAMES {
            let (name, below) = module.split_once("::").unwrap_or((module, "lib"));
            let file = format!("{}/src/{}.rs", name.replace('_', "-"), below.replace("::", "/"));
            let mut folders = crates.read_dir().unwrap();
            assert!(folders.any(|folder| folder.unwrap().path().join(&file).is_file()), "{file} has moved");
        }
    }
}
