//! The resources that describe the catalog: a cluster for each service, and routes to it by host name.

use std::collections::{BTreeMap, HashSet};
use std::net::{IpAddr, SocketAddr};

use registry_catalog::Catalog;

use super::limits::Limits;
use super::messages::{
    API_VERSION_V3, Address, Any, ApiListener, Cluster, ClusterLoadAssignment, ConfigSource,
    DISCOVERY_TYPE_EDS, Duration, EdsClusterConfig, Empty, Endpoint, ExplicitHttpConfig, Filter, FilterChain,
    HttpConnectionManager, HttpProtocolOptions, LbEndpoint, Listener, Locality, LocalityLbEndpoints, Rds,
    RetryPolicy, Route, RouteAction, RouteConfiguration, RouteMatch, SocketAddress, UInt32Value,
    UpgradeConfig, VirtualHost,
};
use crate::names::Names;
use crate::state::catalog::MEMBERS_SERVICE;

/// The name of Envoy's listener, and of its routes to all services. No service has it, because of the slash.
pub(super) const ALL_SERVICES: &str = "althing/services";
const CONNECTION_MANAGER: &str =
    "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
const ROUTER: &str = "envoy.extensions.filters.http.router.v3.Router";
const PROTOCOL_OPTIONS: &str = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";

/// The types of resources, in the order in which changes are pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Cluster,
    Endpoints,
    Listener,
    Routes,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Cluster, Kind::Endpoints, Kind::Listener, Kind::Routes];

    pub fn type_name(self) -> &'static str {
        match self {
            Kind::Cluster => "envoy.config.cluster.v3.Cluster",
            Kind::Endpoints => "envoy.config.endpoint.v3.ClusterLoadAssignment",
            Kind::Listener => "envoy.config.listener.v3.Listener",
            Kind::Routes => "envoy.config.route.v3.RouteConfiguration",
        }
    }
}

/// The services that a proxy is told of. The members are left out, so that a proxy does not expose the store. So are names
/// that are no plain host names: one invalid or repeated domain would make Envoy reject all routes.
pub(super) fn proxied_services<'c>(catalog: &'c Catalog, site: &Names) -> impl Iterator<Item = &'c String> {
    let suffix = format!(".service.{}", site.domain);
    catalog.services().map(|(name, _)| name).filter(move |name| {
        let is_host_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        is_host_name && !name.ends_with(&suffix) && *name != MEMBERS_SERVICE
    })
}

/// A resource exists for every name. A service without instances has no endpoints, and gets them when it is registered.
pub(super) fn build(
    kind: Kind,
    name: &str,
    catalog: &Catalog,
    site: &Names,
    listen: Option<SocketAddr>,
) -> Any {
    match kind {
        Kind::Cluster => Any::pack(kind.type_name(), &cluster(name, catalog)),
        Kind::Endpoints => Any::pack(kind.type_name(), &endpoints(name, catalog, site)),
        Kind::Listener => {
            Any::pack(kind.type_name(), &listener(name, listen.filter(|_| name == ALL_SERVICES)))
        }
        Kind::Routes => Any::pack(kind.type_name(), &routes(name, catalog, site)),
    }
}

/// A service's first instance speaks for all.
fn limits(name: &str, catalog: &Catalog) -> Limits {
    let first = catalog.service(name).and_then(|service| service.endpoints().next());
    Limits::of(first.map_or(&BTreeMap::new(), |endpoint| &endpoint.instance.meta))
}

fn cluster(name: &str, catalog: &Catalog) -> Cluster {
    let limits = limits(name, catalog);
    let mut options = BTreeMap::new();
    if limits.is_http2 {
        let explicit_http_config = Some(ExplicitHttpConfig { http2_protocol_options: Some(Empty {}) });
        options.insert(
            PROTOCOL_OPTIONS.to_owned(),
            Any::pack(PROTOCOL_OPTIONS, &HttpProtocolOptions { explicit_http_config }),
        );
    }
    Cluster {
        name: name.to_owned(),
        discovery_type: DISCOVERY_TYPE_EDS,
        eds_cluster_config: Some(EdsClusterConfig { eds_config: Some(this_stream()) }),
        connect_timeout: Some(limits.connect_timeout.into()),
        typed_extension_protocol_options: options,
    }
}

/// The healthy instances that have an IP address, by zone. gRPC rejects a repeated address and skips a zone without weight.
fn endpoints(name: &str, catalog: &Catalog, site: &Names) -> ClusterLoadAssignment {
    let mut seen = HashSet::new();
    let mut zones: BTreeMap<&str, Vec<(SocketAddr, u32)>> = BTreeMap::new();
    for endpoint in catalog.service(name).into_iter().flat_map(|service| service.endpoints()) {
        let Ok(ip) = endpoint.host().parse::<IpAddr>() else { continue };
        let socket = SocketAddr::new(ip, endpoint.instance.port);
        if endpoint.weight() > 0 && socket.port() != 0 && seen.insert(socket) {
            zones.entry(endpoint.zone()).or_default().push((socket, endpoint.weight().into()));
        }
    }
    let lb_endpoint = |(socket, weight): &(SocketAddr, u32)| LbEndpoint {
        endpoint: Some(Endpoint { address: Some(address(*socket)) }),
        load_balancing_weight: Some(UInt32Value { value: *weight }),
    };
    let localities = zones.into_iter().map(|(zone, members)| LocalityLbEndpoints {
        locality: Some(Locality { region: site.datacenter.clone(), zone: zone.to_owned() }),
        lb_endpoints: members.iter().map(lb_endpoint).collect(),
        load_balancing_weight: Some(UInt32Value {
            value: members.iter().map(|(_, weight)| *weight).fold(0, u32::saturating_add),
        }),
    });
    ClusterLoadAssignment { cluster_name: name.to_owned(), endpoints: localities.collect() }
}

/// With an address, a proxy's listener; without, the API listener of a gRPC client.
fn listener(name: &str, listen: Option<SocketAddr>) -> Listener {
    let router = Filter {
        name: "envoy.filters.http.router".to_owned(),
        typed_config: Some(Any::pack(ROUTER, &Empty {})),
    };
    let manager = HttpConnectionManager {
        stat_prefix: "althing".to_owned(),
        rds: Some(Rds { config_source: Some(this_stream()), route_config_name: name.to_owned() }),
        http_filters: vec![router],
        strip_any_host_port: true,
    };
    let manager = Some(Any::pack(CONNECTION_MANAGER, &manager));
    let named = Listener { name: name.to_owned(), ..Listener::default() };
    let Some(listen) = listen else {
        return Listener { api_listener: Some(ApiListener { api_listener: manager }), ..named };
    };
    let filter =
        Filter { name: "envoy.filters.network.http_connection_manager".to_owned(), typed_config: manager };
    Listener {
        address: Some(address(listen)),
        filter_chains: vec![FilterChain { filters: vec![filter] }],
        ..named
    }
}

fn routes(name: &str, catalog: &Catalog, site: &Names) -> RouteConfiguration {
    let virtual_hosts = if name == ALL_SERVICES {
        let by_host = |service: &String| {
            virtual_host(
                service,
                catalog,
                vec![service.clone(), format!("{service}.service.{}", site.domain)],
            )
        };
        proxied_services(catalog, site).map(by_host).collect()
    } else {
        vec![virtual_host(name, catalog, vec!["*".to_owned()])]
    };
    RouteConfiguration { name: name.to_owned(), virtual_hosts }
}

fn virtual_host(service: &str, catalog: &Catalog, domains: Vec<String>) -> VirtualHost {
    let Limits { timeout, idle_timeout, upgrades, .. } = limits(service, catalog);
    let route = Route {
        route_match: Some(RouteMatch { prefix: "/".to_owned() }),
        route: Some(RouteAction {
            cluster: service.to_owned(),
            // Envoy's timeout covers the whole response, so any value but 0 would cut streams. That of a try ends with the headers.
            timeout: Some(Duration::default()),
            retry_policy: (!timeout.is_zero()).then(|| RetryPolicy { per_try_timeout: Some(timeout.into()) }),
            idle_timeout: Some(idle_timeout.into()),
            upgrade_configs: upgrades
                .into_iter()
                .map(|upgrade_type| UpgradeConfig { upgrade_type })
                .collect(),
        }),
    };
    VirtualHost { name: service.to_owned(), domains, routes: vec![route] }
}

fn address(socket: SocketAddr) -> Address {
    Address {
        socket_address: Some(SocketAddress {
            address: socket.ip().to_string(),
            port_value: Some(socket.port().into()),
        }),
    }
}

fn this_stream() -> ConfigSource {
    ConfigSource { ads: Some(Empty {}), resource_api_version: API_VERSION_V3 }
}
