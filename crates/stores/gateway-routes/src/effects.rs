//! Refuses fields that are unknown, or that would have no effect beside the others.

use crate::reader::Reader;
use crate::{FIELDS, InvalidRoute, KeySource, PathMatch, Protocol, Route};

/// Fields, and the field without which they have no effect.
const DEPENDENT: [(&str, &str); 20] = [
    ("drain", "affinity_cookie"),
    ("real_ip_header", "real_ip_from"),
    ("real_ip_recursive", "real_ip_from"),
    ("order", "regex"),
    ("compress_types", "compress"),
    ("intercept_errors", "error_pages"),
    ("tls_ca_file", "tls"),
    ("tls_skip_verify", "tls"),
    ("split_by", "split"),
    ("redirect_status", "redirect"),
    ("https_port", "https_only"),
    ("auth_headers", "auth_url"),
    ("idempotency_by", "idempotency"),
    ("tls_server_name", "tls"),
    ("rate_burst", "rate_limit"),
    ("rate_by", "rate_limit"),
    ("rate_scope", "rate_limit"),
    ("sticky_for", "primary_tag"),
    ("sticky_by", "primary_tag"),
    ("idempotency_ttl", "idempotency"),
];
/// Fields that need one of two others.
const DEPENDENT_ON_EITHER: [(&str, [&str; 2]); 6] = [
    ("drain", ["backends", "split"]),
    ("panic_threshold", ["service", "split"]),
    ("index", ["root", "alias"]),
    ("try_files", ["root", "alias"]),
    ("precompressed", ["root", "alias"]),
    ("basic_auth_realm", ["basic_auth_file", "basic_auth_users"]),
];
/// The fields of a web server that a tcp route may have.
const FOR_TCP: [&str; 7] =
    ["gateways", "backends", "tls_ca_file", "tls_skip_verify", "close_after", "eject_on", "panic_threshold"];
/// What `match: first` cannot have, since only its rules run.
#[rustfmt::skip]
const NOT_FOR_FIRST: [&str; 16] = [
    "path", "service", "split", "backends", "redirect", "root", "alias", "allow", "deny", "https_only", "rate_limit", "auth_url",
    "auth_path", "basic_auth_file", "basic_auth_users", "internal",
];
#[rustfmt::skip]
const HTTP_ONLY: [&str; 19] = [
    "host", "path", "timeout", "attempt_timeout", "hedge_after", "primary_tag", "idempotency", "cache", "redirect", "acme",
    "https_only", "rewrite", "request_headers", "response_headers", "max_body", "compress", "auth_url",
    "backend_idle_timeout", "backend_max_age",
];
/// Fields, and those that cannot stand beside them.
const EXCLUSIVE: [(&str, &[&str]); 6] = [
    ("backends", &["service", "split", "redirect", "tag", "primary_tag"]),
    ("root", &["alias", "redirect"]),
    ("auth_url", &["auth_path"]),
    ("tls_skip_verify", &["tls_ca_file"]),
    ("redirect", &["service", "split", "rewrite", "request_headers", "primary_tag", "cache", "idempotency"]),
    ("split", &["service", "primary_tag"]),
];

impl Reader<'_> {
    pub(crate) fn check_names(&self) -> Result<(), InvalidRoute> {
        let is_known = |name: &str| name == "name" || FIELDS.iter().any(|field| field.name == name);
        let Some(unknown) = self.0.keys().find(|name| !is_known(name)) else { return Ok(()) };
        let spelled = unknown.to_ascii_lowercase().replace('-', "_");
        let reason = match [&spelled, spelled.trim_end_matches('s')].into_iter().find(|name| is_known(name)) {
            Some(meant) => format!("unknown field: write {meant}"),
            None => "unknown field: `althing route add --help` lists them".to_owned(),
        };
        Err(InvalidRoute::new(&unknown.chars().take(64).collect::<String>(), reason))
    }

    pub(crate) fn check_effects(&self, route: &Route) -> Result<(), InvalidRoute> {
        if let Some((field, needed)) =
            DEPENDENT.iter().find(|(field, needed)| self.has(field) && !self.has(needed))
        {
            return Err(InvalidRoute::new(field, format_args!("has no effect without {needed}")));
        }
        let lacks_both =
            |(field, either): &&(&str, [&str; 2])| self.has(field) && !either.iter().any(|it| self.has(it));
        if let Some((field, [one, other])) = DEPENDENT_ON_EITHER.iter().find(lacks_both) {
            return Err(InvalidRoute::new(field, format_args!("has no effect without {one} or {other}")));
        }
        if let Some(field) =
            NOT_FOR_FIRST.iter().find(|field| route.matching.kind == PathMatch::First && self.has(field))
        {
            return Err(InvalidRoute::new(
                field,
                "cannot be combined with match: first, of which only the rules run",
            ));
        }
        let has_files = route.site.as_ref().is_some_and(|site| site.files.is_some());
        if has_files && !route.services.is_empty() && !self.has("try_files") {
            let field = if self.has("root") { "root" } else { "alias" };
            return Err(InvalidRoute::new(
                field,
                "has no effect beside backends; put them into a route that try_files names",
            ));
        }
        if self.has("rewrite") && route.services.is_empty() {
            return Err(InvalidRoute::new("rewrite", "has no effect without backends; for files, use alias"));
        }
        if self.has("rewrite") && route.matching.regex.is_some() {
            return Err(InvalidRoute::new("rewrite", "cannot be combined with regex; use rules"));
        }
        check_drain(route)?;
        if self.has("hash_by") && !route.backends.pool.policy.uses_hash() {
            return Err(InvalidRoute::new("hash_by", "needs the policy ring, maglev or bounded-load"));
        }
        for (field, others) in EXCLUSIVE.iter().filter(|(field, _)| self.has(field)) {
            if let Some(other) = others.iter().find(|other| self.has(other)) {
                return Err(InvalidRoute::new(other, format_args!("cannot be combined with {field}")));
            }
        }
        let is_no_name =
            |host: &String| host.contains(['*', '[', '(']) || host.parse::<std::net::IpAddr>().is_ok();
        if route.acme && route.hosts.iter().any(is_no_name) {
            return Err(InvalidRoute::new("acme", "needs host names, without wildcards or addresses"));
        }
        if route.protocol != Protocol::Tcp {
            if route.proxy_protocol.is_some() {
                return Err(InvalidRoute::new("proxy_protocol", "applies only to a tcp route"));
            }
            return Ok(());
        }
        let of_web_server =
            FIELDS.iter().filter(|field| field.is_of_web_server && !FOR_TCP.contains(&field.name));
        if let Some(field) =
            HTTP_ONLY.into_iter().chain(of_web_server.map(|field| field.name)).find(|field| self.has(field))
        {
            return Err(InvalidRoute::new(field, "does not apply to a tcp route"));
        }
        let rate_by = route.rate_limit.as_ref().map_or(&KeySource::Route, |limit| &limit.by);
        let split_by = route.split_by.as_ref().unwrap_or(&KeySource::Route);
        for (field, source) in [("split_by", split_by), ("hash_by", &route.hash_by), ("rate_by", rate_by)] {
            if !matches!(source, KeySource::Route | KeySource::Ip) {
                return Err(InvalidRoute::new(field, "a tcp route knows only the client's ip"));
            }
        }
        Ok(())
    }
}

fn check_drain(route: &Route) -> Result<(), InvalidRoute> {
    let backends = &route.backends;
    let names: Vec<&String> = match &backends.fixed[..] {
        [] => route.services.iter().map(|(service, _)| service).collect(),
        fixed => fixed.iter().map(|backend| &backend.authority).collect(),
    };
    if let Some(unknown) =
        backends.drain.iter().find(|it| !names.iter().any(|name| name.eq_ignore_ascii_case(it)))
    {
        return Err(InvalidRoute::new("drain", format_args!("{unknown:?} is not in backends or split")));
    }
    if !names.is_empty() && names.iter().all(|name| backends.drains(name)) {
        return Err(InvalidRoute::new("drain", "leaves nothing for new clients"));
    }
    Ok(())
}
