//! The few fields of Envoy's v3 API that are used, with its field numbers. Each type is named as it is there.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

/// Declares messages without repeating the derive.
macro_rules! messages {
    ($(struct $name:ident { $(#[$field_meta:meta] $field:ident: $kind:ty,)* })*) => {$(
        #[derive(Clone, PartialEq, Message)]
        pub(super) struct $name { $(#[$field_meta] pub $field: $kind,)* }
    )*};
}

/// `Cluster.DiscoveryType.EDS`.
pub(super) const DISCOVERY_TYPE_EDS: i32 = 3;
/// `ApiVersion.V3`.
pub(super) const API_VERSION_V3: i32 = 2;

messages! {
    struct Empty {}
    struct Any {
        #[prost(string, tag = "1")] type_url: String,
        #[prost(bytes = "bytes", tag = "2")] value: Bytes,
    }
    struct Duration {
        #[prost(int64, tag = "1")] seconds: i64,
        #[prost(int32, tag = "2")] nanos: i32,
    }
    struct UInt32Value {
        #[prost(uint32, tag = "1")] value: u32,
    }
    struct Struct {
        #[prost(btree_map = "string, message", tag = "1")] fields: BTreeMap<String, Value>,
    }
    struct Value {
        #[prost(string, tag = "3")] string_value: String,
    }
    struct Status {
        #[prost(string, tag = "2")] message: String,
    }

    struct DiscoveryRequest {
        #[prost(message, optional, tag = "2")] node: Option<Node>,
        #[prost(string, repeated, tag = "3")] resource_names: Vec<String>,
        #[prost(string, tag = "4")] type_url: String,
        #[prost(string, tag = "5")] response_nonce: String,
        #[prost(message, optional, tag = "6")] error_detail: Option<Status>,
    }
    struct DiscoveryResponse {
        #[prost(string, tag = "1")] version_info: String,
        #[prost(message, repeated, tag = "2")] resources: Vec<Any>,
        #[prost(string, tag = "4")] type_url: String,
        #[prost(string, tag = "5")] nonce: String,
    }
    struct Node {
        #[prost(string, tag = "1")] id: String,
        #[prost(message, optional, tag = "3")] metadata: Option<Struct>,
    }
    struct ConfigSource {
        #[prost(message, optional, tag = "3")] ads: Option<Empty>,
        #[prost(int32, tag = "6")] resource_api_version: i32,
    }
    struct Address {
        #[prost(message, optional, tag = "1")] socket_address: Option<SocketAddress>,
    }
    struct SocketAddress {
        #[prost(string, tag = "2")] address: String,
        #[prost(uint32, optional, tag = "3")] port_value: Option<u32>,
    }

    struct Listener {
        #[prost(string, tag = "1")] name: String,
        #[prost(message, optional, tag = "2")] address: Option<Address>,
        #[prost(message, repeated, tag = "3")] filter_chains: Vec<FilterChain>,
        #[prost(message, optional, tag = "19")] api_listener: Option<ApiListener>,
    }
    struct ApiListener {
        #[prost(message, optional, tag = "1")] api_listener: Option<Any>,
    }
    struct FilterChain {
        #[prost(message, repeated, tag = "3")] filters: Vec<Filter>,
    }
    // Also `HttpFilter`, which has the same two fields.
    struct Filter {
        #[prost(string, tag = "1")] name: String,
        #[prost(message, optional, tag = "4")] typed_config: Option<Any>,
    }
    struct HttpConnectionManager {
        #[prost(string, tag = "2")] stat_prefix: String,
        #[prost(message, optional, tag = "3")] rds: Option<Rds>,
        #[prost(message, repeated, tag = "5")] http_filters: Vec<Filter>,
        #[prost(bool, tag = "42")] strip_any_host_port: bool,
    }
    struct Rds {
        #[prost(message, optional, tag = "1")] config_source: Option<ConfigSource>,
        #[prost(string, tag = "2")] route_config_name: String,
    }

    struct RouteConfiguration {
        #[prost(string, tag = "1")] name: String,
        #[prost(message, repeated, tag = "2")] virtual_hosts: Vec<VirtualHost>,
    }
    struct VirtualHost {
        #[prost(string, tag = "1")] name: String,
        #[prost(string, repeated, tag = "2")] domains: Vec<String>,
        #[prost(message, repeated, tag = "3")] routes: Vec<Route>,
    }
    struct Route {
        #[prost(message, optional, tag = "1")] route_match: Option<RouteMatch>,
        #[prost(message, optional, tag = "2")] route: Option<RouteAction>,
    }
    struct RouteMatch {
        #[prost(string, tag = "1")] prefix: String,
    }
    struct RouteAction {
        #[prost(string, tag = "1")] cluster: String,
        #[prost(message, optional, tag = "8")] timeout: Option<Duration>,
        #[prost(message, optional, tag = "9")] retry_policy: Option<RetryPolicy>,
        #[prost(message, optional, tag = "24")] idle_timeout: Option<Duration>,
        #[prost(message, repeated, tag = "25")] upgrade_configs: Vec<UpgradeConfig>,
    }
    struct RetryPolicy {
        #[prost(message, optional, tag = "3")] per_try_timeout: Option<Duration>,
    }
    struct UpgradeConfig {
        #[prost(string, tag = "1")] upgrade_type: String,
    }

    struct Cluster {
        #[prost(string, tag = "1")] name: String,
        #[prost(int32, tag = "2")] discovery_type: i32,
        #[prost(message, optional, tag = "3")] eds_cluster_config: Option<EdsClusterConfig>,
        #[prost(message, optional, tag = "4")] connect_timeout: Option<Duration>,
        #[prost(btree_map = "string, message", tag = "36")] typed_extension_protocol_options: BTreeMap<String, Any>,
    }
    struct EdsClusterConfig {
        #[prost(message, optional, tag = "1")] eds_config: Option<ConfigSource>,
    }
    struct HttpProtocolOptions {
        #[prost(message, optional, tag = "3")] explicit_http_config: Option<ExplicitHttpConfig>,
    }
    struct ExplicitHttpConfig {
        #[prost(message, optional, tag = "2")] http2_protocol_options: Option<Empty>,
    }

    struct ClusterLoadAssignment {
        #[prost(string, tag = "1")] cluster_name: String,
        #[prost(message, repeated, tag = "2")] endpoints: Vec<LocalityLbEndpoints>,
    }
    struct LocalityLbEndpoints {
        #[prost(message, optional, tag = "1")] locality: Option<Locality>,
        #[prost(message, repeated, tag = "2")] lb_endpoints: Vec<LbEndpoint>,
        #[prost(message, optional, tag = "3")] load_balancing_weight: Option<UInt32Value>,
    }
    struct Locality {
        #[prost(string, tag = "1")] region: String,
        #[prost(string, tag = "2")] zone: String,
    }
    struct LbEndpoint {
        #[prost(message, optional, tag = "1")] endpoint: Option<Endpoint>,
        #[prost(message, optional, tag = "4")] load_balancing_weight: Option<UInt32Value>,
    }
    struct Endpoint {
        #[prost(message, optional, tag = "1")] address: Option<Address>,
    }
}

impl From<std::time::Duration> for Duration {
    fn from(duration: std::time::Duration) -> Duration {
        Duration { seconds: duration.as_secs().cast_signed(), nanos: duration.subsec_nanos().cast_signed() }
    }
}

impl Any {
    pub fn pack(type_name: &str, message: &impl Message) -> Any {
        Any { type_url: type_url(type_name), value: message.encode_to_vec().into() }
    }
}

pub(super) fn type_url(type_name: &str) -> String {
    format!("type.googleapis.com/{type_name}")
}
