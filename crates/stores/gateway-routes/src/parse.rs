//! From a [`Spec`] to a [`Route`]. A field that is unknown, malformed or without effect is refused.

use balancing::{BreakerConfig, Gcra, OutlierConfig, Policy, PoolConfig};
use types::ColdSort;

use crate::reader::Reader;
use crate::values::{self, duration, duration_or_off, key_source, number, one_of};
use crate::{
    Addresses, Backends, FIELDS, HOSTS_MAX, Idempotency, InvalidRoute, Matching, NO_HOST, Protocol,
    ProxyVersion, RateLimit, Reuse, Route, Site, Spec, Split, Timeouts, Upgrades,
};

const RETRIES_MAX: u32 = 10;
const COUNT_MAX: u32 = 100_000_000;
const SERVICES_MAX: usize = 16;
const KEYS_MAX: usize = 16;
const BACKENDS_MAX: usize = 1_000;

impl Route {
    /// Checks a route, and fills in the defaults.
    ///
    /// # Errors
    /// The first field at fault.
    pub fn parse(spec: &Spec) -> Result<Route, InvalidRoute> {
        let fields = Reader(spec);
        fields.check_names()?;
        let protocols = [
            ("http", Protocol::Http),
            ("http2", Protocol::Http2),
            ("grpc", Protocol::Http2),
            ("tcp", Protocol::Tcp),
        ];
        let (name, hosts) = (fields.get("name", values::check_name)?, fields.hosts()?);
        let matching = Matching::read(&fields)?;
        let ((path, decoded_path), site) = (matching.read_path(&fields)?, Site::read(&fields, &matching)?);
        site.check_variables(matching.regex.as_ref())?;
        let reads_client_headers = site.has_variables_of_headers()
            || FIELDS.iter().any(|field| field.is_of_web_server && spec.contains_key(field.name));
        let default_host = fields.hosts_as_given()?.into_iter().find(|host| host != "*" && host != NO_HOST);
        fields.optional("source", values::file_path)?;
        let upgrades = [("all", Upgrades::All), ("websocket", Upgrades::Websocket), ("none", Upgrades::None)];
        let versions = [("v1", ProxyVersion::V1), ("v2", ProxyVersion::V2)];
        let route = Route {
            name,
            hosts,
            default_host: default_host.unwrap_or_default(),
            decoded_path,
            path,
            matching,
            reads_client_headers,
            has_nginx_defaults: fields
                .get("defaults", |text| one_of(text, &[("althing", false), ("nginx", true)]))?,
            upgrades: fields.get("upgrades", |text| one_of(text, &upgrades))?,
            services: fields.services()?,
            split_by: fields.optional("split_by", key_source)?,
            addresses: Addresses::read(&fields)?,
            site: Some(site).filter(|site| *site != Site::default()).map(Box::new),
            acme: fields.is_on("acme")?,
            proxy_protocol: fields.optional("proxy_protocol", |text| one_of(text, &versions))?,
            reuse: Reuse {
                idle: fields.get("backend_idle_timeout", duration_or_off)?.unwrap_or_default(),
                age: fields.get("backend_max_age", duration)?,
            },
            protocol: fields.get("protocol", |text| one_of(text, &protocols))?,
            backends: fields.backends()?,
            hash_by: fields.get("hash_by", key_source)?,
            timeouts: Timeouts {
                response: fields.get("timeout", duration_or_off)?,
                grpc_response: fields
                    .get(if fields.has("timeout") { "timeout" } else { "idle_timeout" }, duration_or_off)?,
                attempt: fields.get("attempt_timeout", duration_or_off)?,
                connect: fields.get("connect_timeout", duration)?,
                idle: fields.get("idle_timeout", duration_or_off)?,
                close_after: fields.optional("close_after", duration_or_off)?.map(Option::unwrap_or_default),
            },
            retries: fields.get("retries", |text| number(text, 0..=RETRIES_MAX))?,
            retries_statuses: fields
                .get("retry_on", |text| one_of(text, &[("errors", true), ("connection", false)]))?,
            hedge_after: fields.get("hedge_after", duration_or_off)?,
            max_concurrent: fields.get("max_concurrent", |text| number(text, 1..=COUNT_MAX))?,
            rate_limit: fields.rate_limit()?,
            split: fields.split()?,
            idempotency: fields.idempotency()?,
            cache: fields.is_on("cache")?,
        };
        fields.check_effects(&route)?;
        Ok(route)
    }

    /// The hosts of a route, at a small part of the cost of [`Route::parse`]. Empty if they are invalid.
    pub fn hosts_of(spec: &Spec) -> Vec<String> {
        Reader(spec).hosts().unwrap_or_default()
    }
}

impl Reader<'_> {
    fn backends(&self) -> Result<Backends, InvalidRoute> {
        let count = |field| self.get(field, |text| number(text, 0..=COUNT_MAX));
        let counted = |text: &str| one_of(text, &[("unreachable", false), ("errors", true)]);
        let outlier = OutlierConfig {
            failures: count("eject_after")?,
            eject_for: self.get("eject_for", duration)?,
            counts_errors: self.get("eject_on", counted)?,
        };
        let breaker =
            BreakerConfig { failures: count("breaker_after")?, open_for: self.get("breaker_for", duration)? };
        Ok(Backends {
            tag: self.optional("tag", values::label)?,
            tls: self.is_on("tls")?,
            tls_server_name: self.optional("tls_server_name", values::server_name)?,
            tls_ca_file: self.optional("tls_ca_file", values::file_path)?,
            tls_skip_verify: self.is_on("tls_skip_verify")?,
            tls_accepts_common_name: self.has_nginx_defaults(),
            fixed: self.list("backends", BACKENDS_MAX, values::fixed_backend)?,
            drain: self.drain()?,
            pool: PoolConfig {
                policy: self
                    .get("policy", |text| text.parse::<Policy>().map_err(|error| error.to_string()))?,
                outlier: Some(outlier).filter(|outlier| outlier.failures > 0),
                panic_percent: self.optional("panic_threshold", |text| number(text, 0..=100))?.unwrap_or(0),
                slow_start: self.get("slow_start", duration_or_off)?.unwrap_or_default(),
            },
            breaker: Some(breaker).filter(|breaker| breaker.failures > 0),
            breaker_counts_errors: self
                .optional("breaker_on", counted)?
                .unwrap_or(self.has("breaker_after") || self.has("breaker_for")),
        })
    }

    fn drain(&self) -> Result<Vec<String>, InvalidRoute> {
        self.list("drain", BACKENDS_MAX, |text| Ok(text.trim().to_ascii_lowercase()))
    }

    fn services(&self) -> Result<Vec<(String, u32)>, InvalidRoute> {
        if self.has("backends") {
            return Ok(vec![(String::new(), 1)]);
        }
        let answers_itself = ["root", "alias", "rules"].iter().any(|field| self.has(field));
        if self.has("redirect") || (answers_itself && !self.has("service") && !self.has("split")) {
            return Ok(Vec::new());
        }
        let mut services = self.list("split", SERVICES_MAX, values::weighted_service)?;
        if services.is_empty() {
            return Ok(vec![(self.get("service", values::label)?.to_ascii_lowercase(), 1)]);
        }
        services.cold_sort();
        if let Some(pair) = services.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(InvalidRoute::new("split", format_args!("{:?} is given twice", pair[0].0)));
        }
        let drain = self.drain()?;
        services.retain(|(service, weight)| *weight > 0 || drain.contains(service));
        services
            .iter_mut()
            .filter(|(service, _)| drain.contains(service))
            .for_each(|(_, weight)| *weight = 0);
        if services.is_empty() {
            return Err(InvalidRoute::new("split", "one weight must be above 0"));
        }
        Ok(services)
    }

    fn hosts_as_given(&self) -> Result<Vec<String>, InvalidRoute> {
        let host =
            |text: &str| if text == NO_HOST { Ok(text.to_owned()) } else { values::check_route_host(text) };
        self.list("host", HOSTS_MAX, host)
    }

    fn hosts(&self) -> Result<Vec<String>, InvalidRoute> {
        let mut hosts = self.hosts_as_given()?;
        hosts.cold_sort();
        hosts.dedup();
        Ok(hosts)
    }

    fn rate_limit(&self) -> Result<Option<RateLimit>, InvalidRoute> {
        let Some((count, period)) = self.optional("rate_limit", values::rate)? else { return Ok(None) };
        let burst = self.optional("rate_burst", |text| number(text, 1..=COUNT_MAX))?.unwrap_or(count);
        Ok(Some(RateLimit {
            gcra: Gcra { interval: period / count, burst },
            by: self.get("rate_by", key_source)?,
            cluster_wide: self
                .get("rate_scope", |text| one_of(text, &[("local", false), ("cluster", true)]))?,
        }))
    }

    fn split(&self) -> Result<Option<Split>, InvalidRoute> {
        let Some(primary_tag) = self.optional("primary_tag", values::label)? else { return Ok(None) };
        let sticky_for = self.get("sticky_for", duration_or_off)?.unwrap_or_default();
        Ok(Some(Split { primary_tag, sticky_for, by: self.get("sticky_by", key_source)? }))
    }

    fn idempotency(&self) -> Result<Option<Idempotency>, InvalidRoute> {
        let modes = [("off", None), ("optional", Some(false)), ("required", Some(true))];
        // YAML 1.1 reads a bare `off` as false.
        let required =
            self.get("idempotency", |text| if text == "false" { Ok(None) } else { one_of(text, &modes) })?;
        let ttl = self.get("idempotency_ttl", duration)?;
        let by = self.list("idempotency_by", KEYS_MAX, key_source)?;
        Ok(required.map(|required| Idempotency { by, required, ttl }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn the_defaults_are_those_of_the_library() {
        let route = parse(json!({})).unwrap();
        assert_eq!(route.backends.pool.policy, Policy::default());
        assert_eq!(route.backends.pool.outlier, Some(OutlierConfig::default()));
        assert_eq!(route.backends.breaker, Some(BreakerConfig::default()));
        assert_eq!((route.hosts, route.path), (vec!["*".to_owned()], String::new()));
    }

    #[test]
    fn hosts_and_paths_are_normalised() {
        let route =
            parse(json!({ "host": ["Web.Test.", "web.test", "*.a.b"], "path": "/%61pi/", "timeout": 0 }))
                .unwrap();
        assert_eq!(route.hosts, ["*.a.b", "web.test"]);
        assert_eq!((route.path.as_str(), route.timeouts.response), ("/api", None));
    }

    #[test]
    fn a_bad_route_is_refused_with_the_field_and_the_reason() {
        for (fields, expected) in [
            (json!({ "name": "a/b" }), "name: use 1 to 128"),
            (json!({ "service": null }), "service: is required"),
            (json!({ "hosts": ["a"] }), "hosts: unknown field: write host"),
            (json!({ "host": "a.test\r\nX-Evil: 1" }), "host: \"a.test\\r\\nX-Evil: 1\" is not a host"),
            (json!({ "host": "a.test:80" }), "without scheme or port"),
            (json!({ "path": "api" }), "path: a path begins with '/'"),
            (json!({ "path": "/a/../b" }), "path: a path has no"),
            (json!({ "policy": "fastest" }), "policy: unknown policy \"fastest\""),
            (json!({ "timeout": 5 }), "timeout: \"5\" is not a duration with a unit"),
            (json!({ "retries": -1 }), "retries: \"-1\" is not a whole number from 0 to 10"),
            (json!({ "retries": [1] }), "retries: takes a single value"),
            (json!({ "rate_limit": "0/s" }), "rate_limit: \"0\" is not"),
            (json!({ "rate_burst": 5 }), "rate_burst: has no effect without rate_limit"),
            (json!({ "hash_by": "path" }), "hash_by: needs the policy"),
            (json!({ "policy": "ring", "hash_by": "header:a b" }), "hash_by: \"a b\" is not a valid name"),
            (json!({ "acme": true }), "acme: needs host names"),
            (json!({ "split": ["a=1"] }), "service: cannot be combined with split"),
            (json!({ "service": null, "split": ["a=0"] }), "split: one weight"),
            (json!({ "service": null, "redirect": "a.test" }), "redirect: begin it with"),
            (json!({ "panic_threshold": 101 }), "from 0 to 100"),
            (json!({ "drain": "a" }), "drain: has no effect without affinity_cookie"),
            (
                json!({ "service": null, "split": "a=1", "affinity_cookie": "c", "drain": "b" }),
                "is not in backends or split",
            ),
            (
                json!({ "service": null, "split": "a=1", "affinity_cookie": "c", "drain": "A" }),
                "nothing for new clients",
            ),
            (json!({ "allow": [] }), "allow: list 1 to"),
            (json!({ "allow": null }), "allow: has no value"),
            (json!({ "deny": "a.test" }), "is not an address"),
            (json!({ "max_body": "lots" }), "is not a size"),
            (json!({ "request_headers": "Content-Length: 1" }), "is set by the gateway"),
            (json!({ "request_headers": "A: $nothing" }), "unknown variable $nothing"),
            (json!({ "response_headers": "A: b\r\nC: d" }), "control character"),
            (json!({ "regex": "a(?!b)" }), "regex: a(?!b) is not a usable regular expression: look-around"),
            (json!({ "rules": "rewrite ^/a" }), "rules: write `rewrite"),
            (json!({ "rules": "return 200 $name" }), "rules: unknown variable $name"),
            (json!({ "rules": "set host a" }), "host is a built-in variable"),
            (
                json!({ "service": null, "root": "/srv/../etc" }),
                "root: \"/srv/../etc\" is not an absolute path",
            ),
            (json!({ "root": "/srv" }), "root: has no effect beside backends"),
            (json!({ "try_files": ["$uri", "=404"] }), "try_files: has no effect without root or alias"),
            (json!({ "backends": "a.test:80" }), "service: cannot be combined with backends"),
            (json!({ "service": null, "backends": "a.test" }), "is not HOST:PORT or unix:PATH"),
            (json!({ "basic_auth_users": "ann:secret" }), "write USER:HASH"),
            (json!({ "basic_auth_file": null }), "basic_auth_file: has no value"),
            (json!({ "listeners": null }), "listeners: has no value"),
            (json!({ "listeners": "80/ip4" }), "perhaps /ipv4 or /ipv6"),
            (json!({ "real_ip_from": null }), "real_ip_from: has no value"),
            (json!({ "real_ip_header": "X-A" }), "has no effect without real_ip_from"),
            (json!({ "rules": "if -f $uri break" }), "is not an absolute path"),
            (json!({ "error_pages": "200 /a" }), "needs statuses from 300 on"),
            (json!({ "protocol": "tcp", "listeners": "a" }), "listeners: does not apply to a tcp route"),
            (json!({ "protocol": "tcp", "cache": true }), "cache: does not apply to a tcp route"),
        ] {
            let refusal = parse(fields).unwrap_err().to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }

    #[test]
    fn only_a_route_that_may_read_them_keeps_the_clients_headers() {
        for (fields, expected) in [
            (json!({ "retries": 1 }), false),
            (json!({ "request_headers": "A: $host$$" }), false),
            (json!({ "request_headers": "A: $http_b" }), true),
            (json!({ "request_headers": "A: $proxy_add_x_forwarded_for" }), true),
            (json!({ "accel_redirect": true }), true),
        ] {
            assert_eq!(parse(fields.clone()).unwrap().reads_client_headers, expected, "{fields}");
        }
    }

    fn parse(fields: Value) -> Result<Route, InvalidRoute> {
        let mut spec = json!({ "name": "web", "service": "web" }).as_object().unwrap().clone();
        spec.extend(fields.as_object().unwrap().clone());
        Route::parse(&spec)
    }
}
