//! `upstream` blocks and addresses: the backends, how one is chosen, and what happens when one fails.

use std::collections::BTreeSet;
use std::path::Path;

use crate::draft::Draft;
use crate::scope::{Scope, named};
use crate::syntax::Directive;
use crate::{Severity, units};

const RETRIES_MAX: usize = 10;

/// nginx's default `fail_timeout`.
const FAIL_MILLIS: u64 = 10_000;

/// A `server` line of an `upstream`.
struct Member {
    address: String,
    weight: String,
    max_fails: u32,
    fail_millis: u64,
}

impl<'a> Draft<'a> {
    /// `module` is `proxy` or `grpc`.
    pub(crate) fn add_backends(&mut self, host: &str, default_port: u16, module: &str, pass: &'a Directive) {
        let upstream = named(self.server.http.block, "upstream")
            .find(|upstream| upstream.arg(0).eq_ignore_ascii_case(host));
        let own = Scope::default().enter(upstream.map_or(&[], Directive::children));
        let lines = own.all("server").into_iter().filter(|line| !line.args.iter().any(|arg| arg == "down"));
        let members: Vec<_> = lines.filter_map(|line| Some((line.accept(member(line))?, line))).collect();
        for (Member { address, weight, .. }, line) in &members {
            self.add_backend(address, 80, weight, line);
        }
        match upstream {
            None => self.add_backend(host, default_port, "1", pass),
            Some(_) if members.is_empty() => {
                pass.refuse(format_args!("the upstream {host} has no usable server"))
            }
            Some(_) => {}
        }
        let keeps_connections = self.add_reuse(&own, pass);
        let retries = self.add_retry_conditions(module, members.len());
        // A kept connection that the backend has closed costs an attempt here, but not in nginx.
        self.add("retries", retries.max(keeps_connections.into()), pass);
        if let [(first, line), _, ..] = &members[..] {
            self.add_policy(&own);
            self.add_ejection(first, line);
            let differs =
                |other: &Member| (other.max_fails, other.fail_millis) != (first.max_fails, first.fail_millis);
            for (_, line) in members.iter().filter(|(other, _)| differs(other)) {
                line.refuse("max_fails and fail_timeout must be the same for all servers");
            }
        }
    }

    fn add_backend(&mut self, address: &str, default_port: u16, weight: &str, source: &'a Directive) {
        let mut needs = self.server.http.needs.borrow_mut();
        let address = if let Some(path) = address.strip_prefix("unix:") {
            let path =
                self.server.http.options.prefix.join(path).components().collect::<std::path::PathBuf>();
            needs.directories.extend(path.parent().map(Path::to_owned));
            format!("unix:{}", path.display())
        } else {
            let (host, port) = split_port(address);
            needs.hosts.insert(host.trim_matches(['[', ']']).to_owned());
            format!("{host}:{}", port.map_or(default_port.to_string(), str::to_owned))
        };
        self.add("backends", if weight == "1" { address } else { format!("{address}={weight}") }, source);
    }

    /// Without `keepalive`, nginx opens a connection for each request. Returns whether connections are kept.
    fn add_reuse(&mut self, upstream: &Scope<'a>, pass: &'a Directive) -> bool {
        if upstream.one("keepalive").is_none() {
            self.add("backend_idle_timeout", "0s", pass);
            return false;
        }
        for (name, field) in
            [("keepalive_timeout", "backend_idle_timeout"), ("keepalive_time", "backend_max_age")]
        {
            if let Some(time) = upstream.one(name) {
                self.try_add(field, units::timeout(time.arg(0)), time);
            }
        }
        true
    }

    /// Returns the number of retries.
    fn add_retry_conditions(&mut self, module: &str, backends: usize) -> usize {
        let tries = self.location.scope.one(&format!("{module}_next_upstream_tries"));
        let tries = tries
            .and_then(|tries| tries.accept(tries.arg(0).parse::<usize>().map_err(|error| error.to_string())));
        let retries = tries
            .filter(|tries| *tries > 0)
            .unwrap_or(backends)
            .min(backends)
            .saturating_sub(1)
            .min(RETRIES_MAX);
        let Some(next) = self.location.scope.one(&format!("{module}_next_upstream")).filter(|_| retries > 0)
        else {
            return retries;
        };
        let is_usual = |arg: &&str| ["error", "timeout", "invalid_header"].contains(arg);
        let further: BTreeSet<&str> =
            next.args.iter().map(String::as_str).filter(|arg| !is_usual(arg)).collect();
        match Vec::from_iter(further)[..] {
            [] => {}
            ["off"] => return 0,
            ["http_502", "http_503", "http_504"] => self.add("retry_on", "errors", next),
            _ => next.refuse("the gateway retries only idempotent requests, and either on none or on all of 502, 503 and 504"),
        }
        retries
    }

    fn add_policy(&mut self, upstream: &Scope<'a>) {
        let Some(method) = upstream.all_of(&["least_conn", "ip_hash", "hash", "random"]).pop() else {
            return;
        };
        let key = match (method.name.as_str(), method.arg(0)) {
            ("least_conn", _) => return self.add("policy", "least-connections", method),
            ("random", kind) => {
                return self.add("policy", if kind == "two" { "p2c" } else { "random" }, method);
            }
            ("ip_hash", _) | (_, "$remote_addr" | "$binary_remote_addr") => "ip".to_owned(),
            (_, "$uri" | "$request_uri") => "path".to_owned(),
            (_, key) => match (key.strip_prefix("$cookie_"), key.strip_prefix("$http_")) {
                (Some(cookie), _) if !cookie.contains('$') => format!("cookie:{cookie}"),
                (_, Some(header)) if !header.contains('$') => format!("header:{}", header.replace('_', "-")),
                _ => {
                    return method
                        .refuse("the key must be the client's address, the path, one header or one cookie");
                }
            },
        };
        method
            .remark(Severity::Note, "each key stays with one backend, but not with the one that nginx chose");
        self.add("policy", "ring", method);
        self.add("hash_by", key, method);
    }

    fn add_ejection(&mut self, member: &Member, line: &'a Directive) {
        match (member.max_fails, member.fail_millis) {
            (0, _) | (_, 0) => self.add("eject_after", 0, line),
            (max_fails, millis) => {
                self.add("eject_after", max_fails, line);
                self.add("eject_for", units::duration(millis), line);
            }
        }
    }
}

pub(crate) fn split_port(address: &str) -> (&str, Option<&str>) {
    address
        .rsplit_once(':')
        .filter(|_| !address.ends_with(']'))
        .map_or((address, None), |(host, port)| (host, Some(port)))
}

fn member(line: &Directive) -> Result<Member, String> {
    let mut member = Member {
        address: line.arg(0).to_owned(),
        weight: "1".to_owned(),
        max_fails: 1,
        fail_millis: FAIL_MILLIS,
    };
    for arg in &line.args[1..] {
        match arg.split_once('=').unwrap_or((arg, "")) {
            ("weight", weight) => member.weight = weight.to_owned(),
            ("max_fails", count) => {
                member.max_fails = count.parse().map_err(|_| format!("{arg} is not a number"))?
            }
            ("fail_timeout", time) => member.fail_millis = units::millis(time)?,
            ("resolve", _) | ("max_conns", "0") => {}
            _ => return Err(format!("{arg} is not supported")),
        }
    }
    Ok(member)
}
