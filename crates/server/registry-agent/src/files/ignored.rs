//! Consul's settings that have no effect here. Any other unknown key is an error, as it is in Consul.

/// Keys, where a final `*` stands for any ending, and what to do instead.
const SETTINGS: [(&str, &str); 11] = [
    ("datacenter primary_datacenter", "agents take it from the members' --datacenter"),
    ("domain", "agents take it from the members' --dns-domain"),
    ("bind_addr client_addr addresses ports serf_lan", "use --listen"),
    ("advertise_addr*", "use --advertise"),
    ("encrypt*", "use --gossip-key-file"),
    ("acl*", "use --user"),
    (
        "tls* verify_* ca_file ca_path cert_file key_file server_name auto_encrypt",
        "use --cacert, --cert and --key to reach the members",
    ),
    ("enable_script_checks enable_local_script_checks", "only --enable-local-script-checks turns them on"),
    ("log_* enable_syslog syslog_facility", "use --log-level and --log-format"),
    ("server bootstrap* raft_* autopilot performance ui*", "the servers are `althing serve`"),
    (
        "advertise_* alt_domain audit auto_* cache check_update_interval check_output_max_size cloud config_entries connect default_* disable_* \
         discard_check_output discovery_max_stale dns_config enable_* experiments gossip_* http_* license_path limits \
         locality max_query_time node_id non_voting_server partition peering pid_file protocol primary_gateways* read_replica reconnect_* \
         recursor* rejoin_after_leave reporting retry_* rpc segment* serf_* server_rejoin_age_max session_ttl_min skip_leave_on_interrupt \
         start_join_wan telemetry translate_wan_addrs unix_sockets use_streaming_backend watches xds",
        "it is not supported",
    ),
];

/// `None` if Consul has no such setting.
pub(super) fn advice(key: &str) -> Option<&'static str> {
    let matches =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == key, |start| key.starts_with(start));
    SETTINGS.iter().find(|(patterns, _)| patterns.split(' ').any(matches)).map(|(_, advice)| *advice)
}
