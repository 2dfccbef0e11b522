//! `proxy_pass`, `grpc_pass`, and what they change in requests and responses.

use gateway_routes::join_words;

use crate::draft::Draft;
use crate::location::{Kind, encode};
use crate::scope::named;
use crate::syntax::Directive;
use crate::upstream::split_port;
use crate::variables::variables_in;
use crate::{Severity, pattern, units};

/// The argument of `proxy_pass`.
struct Url {
    /// Such as `http://app:8000`.
    origin: String,
    host: String,
    is_secure: bool,
    uri: String,
    /// With variables, the URI replaces the whole of the request's.
    had_variables: bool,
}

impl<'a> Draft<'a> {
    pub(crate) fn add_proxy(&mut self, pass: &'a Directive) {
        let (scope, module) = (self.location.scope.clone(), pass.name.trim_end_matches("_pass"));
        let setting = |name: &str| scope.one(&format!("{module}_{name}"));
        let Some(url) = pass.accept(self.url(pass)) else { return };
        let default_port = if url.is_secure { 443 } else { 80 };
        let authority = if url.host.starts_with("unix:") { "localhost" } else { &url.host };
        self.proxy_host =
            Some(authority.strip_suffix(&format!(":{default_port}")).unwrap_or(authority).to_owned());
        self.add_backends(&url.host, default_port, module, pass);
        pass.accept(self.add_uri(&url, pass));
        self.add_request_headers(&scope.all(&format!("{module}_set_header")), pass);
        for (name, field) in [
            ("read_timeout", "timeout"),
            ("read_timeout", "idle_timeout"),
            ("connect_timeout", "connect_timeout"),
        ] {
            setting(name).into_iter().for_each(|time| self.try_add(field, units::timeout(time.arg(0)), time));
        }
        for hidden in scope.all(&format!("{module}_hide_header")) {
            self.add("response_headers", format!("{}:", hidden.arg(0)), hidden);
        }
        if url.is_secure {
            self.add_tls(module, split_port(authority).0, pass);
        }
        if module == "grpc" {
            self.add("protocol", "grpc", pass);
            return ["buffer_requests", "buffer_responses"]
                .into_iter()
                .for_each(|field| self.add(field, false, pass));
        }
        self.add_switches();
        self.add_replacements(&url, pass);
    }

    fn url(&self, pass: &Directive) -> Result<Url, String> {
        let text = self.fold_constants(pass.arg(0))?;
        let (scheme, rest) =
            text.split_once("://").filter(|(scheme, _)| !scheme.contains(':')).unwrap_or(("grpc", &text));
        if !matches!(
            (pass.name.as_str(), scheme),
            ("proxy_pass", "http" | "https") | ("grpc_pass", "grpc" | "grpcs")
        ) {
            return Err("the scheme is unknown, or comes from a variable that is not fixed".to_owned());
        }
        let (host, uri) = match rest.strip_prefix("unix:") {
            Some(path) => path.find(':').map_or((rest, ""), |colon| (&rest[..5 + colon], &path[colon + 1..])),
            None => rest.split_at(rest.find(['/', '$']).unwrap_or(rest.len())),
        };
        let is_path = |name| ["request_uri", "uri"].contains(&name);
        if host.is_empty()
            || host.contains('$')
            || (uri.starts_with('$') && !variables_in(uri).next().is_some_and(is_path))
        {
            return Err("the backend comes from a variable that is not fixed".to_owned());
        }
        Ok(Url {
            origin: text[..text.len() - uri.len()].to_owned(),
            host: host.to_owned(),
            is_secure: scheme.ends_with('s'),
            uri: uri.to_owned(),
            had_variables: pass.arg(0).contains('$'),
        })
    }

    fn add_uri(&mut self, url: &Url, pass: &'a Directive) -> Result<(), String> {
        let changes_paths =
            ["rewrite", "try_files"].iter().any(|name| self.server.everywhere(name).next().is_some());
        if url.uri.is_empty() || (url.uri == "$request_uri" && !changes_paths) {
            return Ok(());
        }
        if !url.had_variables && !url.uri.contains('?') {
            if self.location.is_regex() || self.location.kind == Kind::Named {
                return Err("a URI needs a prefix or exact location".to_owned());
            }
            self.add("rewrite", url.uri.clone(), pass);
            return Ok(());
        }
        let is_encoded = |name| self.may_be_encoded(name, 0);
        let has_rules =
            ["rewrite", "break", "if", "try_files"].iter().any(|name| self.own(name).next().is_some());
        if has_rules
            || variables_in(url.uri.split('?').next().unwrap_or_default()).any(is_encoded)
            || !url.had_variables
        {
            return Err(
                "this URI is not supported here: build it with `rewrite … break`, and give proxy_pass none"
                    .to_owned(),
            );
        }
        pass.remark(
            Severity::Note,
            "nginx sends a decoded $1 or $uri as it is, even with a space; the gateway encodes it again",
        );
        let target = self.rule_template(&url.uri)?.replace("$is_args$args", "?$args");
        self.add_rule(&["rewrite", "^", &format!("{target}?"), "break"], pass);
        Ok(())
    }

    fn add_request_headers(&mut self, headers: &[&'a Directive], pass: &'a Directive) {
        let find =
            |name: &str| headers.iter().copied().rfind(|header| header.arg(0).eq_ignore_ascii_case(name));
        if find("host").is_none() {
            self.add(
                "request_headers",
                format!("Host: {}", self.proxy_host.as_deref().unwrap_or_default()),
                pass,
            );
        }
        if let Some(upgrade) = find("upgrade").filter(|upgrade| !upgrade.arg(1).is_empty()) {
            if upgrade.arg(1) != "$http_upgrade" {
                upgrade.refuse("Upgrade is supported only as $http_upgrade");
            } else {
                self.add("upgrades", "all", upgrade);
                if !find("connection").is_some_and(|connection| self.offers_every_upgrade(connection.arg(1)))
                {
                    upgrade.refuse("nginx passes some upgrades on without `Connection: upgrade`; the gateway would add it to all");
                }
            }
        }
        for header in headers {
            match (header.arg(0).to_ascii_lowercase().as_str(), header.arg(1)) {
                ("upgrade" | "connection", _)
                | ("keep-alive" | "te" | "proxy-connection" | "content-length", "") => {}
                ("host", "") => header.refuse("a request needs a Host"),
                (_, value) => {
                    // A refused header is still removed, so that a client cannot supply it.
                    let value = header.accept(self.template(value)).unwrap_or_default();
                    self.add("request_headers", format!("{}: {value}", header.arg(0)).trim_end(), header);
                }
            }
        }
    }

    /// Whether this value of `Connection` is `upgrade` whenever the client has sent an `Upgrade`.
    fn offers_every_upgrade(&self, connection: &str) -> bool {
        let offers = |value: &str| value.eq_ignore_ascii_case("upgrade") || value == "$http_connection";
        let is_its_map = |map: &&Directive| map.arg(1) == connection && map.arg(0) == "$http_upgrade";
        let Some(map) = named(self.server.http.block, "map").find(is_its_map) else {
            return offers(connection);
        };
        let mut entries = map.children().iter().filter(|entry| !entry.name.is_empty());
        entries.clone().any(|entry| entry.name == "default") && entries.all(|entry| offers(entry.arg(0)))
    }

    fn add_tls(&mut self, module: &str, host: &str, pass: &'a Directive) {
        let scope = self.location.scope.clone();
        self.add("tls", true, pass);
        match scope.one(&format!("{module}_ssl_name")).filter(|name| name.arg(0) != "$proxy_host") {
            Some(name) => self.try_add("tls_server_name", self.fixed(name), name),
            None => self.add("tls_server_name", host.trim_matches(['[', ']']), pass),
        }
        match (
            scope.switched(&format!("{module}_ssl_verify"), true),
            scope.one(&format!("{module}_ssl_trusted_certificate")),
        ) {
            (None, _) => self.add("tls_skip_verify", true, pass),
            (Some(_), Some(file)) => self.add("tls_ca_file", self.allow_file(file.arg(0)), file),
            (Some(_), None) => {}
        }
    }

    fn add_switches(&mut self) {
        let scope = self.location.scope.clone();
        for (name, field, value) in
            [("proxy_buffering", "buffer_responses", false), ("proxy_pass_request_body", "drop_body", true)]
        {
            scope.switched(name, false).into_iter().for_each(|switch| self.add(field, value, switch));
        }
        let version = scope.one("proxy_http_version");
        if let Some(other) = version.filter(|version| !["1.0", "1.1"].contains(&version.arg(0))) {
            other.refuse("for HTTP/2, remove this and give the route `protocol: http2`");
        }
        match scope.switched("proxy_request_buffering", false) {
            Some(switch) if version.is_some_and(|version| version.arg(0) == "1.1") => {
                self.add("buffer_requests", false, switch)
            }
            // nginx then still buffers chunked bodies, which the backend may not understand.
            Some(switch) => {
                switch.remark(Severity::Note, "requests stay buffered unless proxy_http_version is 1.1")
            }
            None => {}
        }
        for ignored in scope.all("proxy_ignore_headers") {
            if ignored.args.iter().any(|name| name.eq_ignore_ascii_case("x-accel-redirect")) {
                self.add("accel_redirect", false, ignored);
            }
        }
        for passed in scope
            .all("proxy_pass_header")
            .iter()
            .filter(|passed| passed.arg(0).to_ascii_lowercase().starts_with("x-accel"))
        {
            passed.refuse("X-Accel headers are never passed on");
        }
    }

    fn add_replacements(&mut self, url: &Url, pass: &'a Directive) {
        let default = match url.uri.as_str() {
            "" => join_words(&[format!("{}/", url.origin), "/".to_owned()]),
            uri => {
                join_words(&[format!("{}{uri}", url.origin), encode(self.location.text).replace('$', "$$")])
            }
        };
        if self.location.scope.one("proxy_redirect").is_none() && !url.had_variables {
            self.add("location_rewrites", default.clone(), pass);
        }
        let fields = [
            ("proxy_redirect", "location_rewrites"),
            ("proxy_cookie_path", "cookie_paths"),
            ("proxy_cookie_domain", "cookie_domains"),
        ];
        for (name, field) in fields {
            for line in self.location.scope.all(name) {
                match &line.args[..] {
                    [word] if word == "off" => {}
                    [word] if word == "default" && !url.had_variables => {
                        self.add(field, default.clone(), line)
                    }
                    [from, to] => {
                        let pair = self.replacement(from, to, field == "cookie_domains");
                        self.try_add(field, pair, line);
                    }
                    _ => line.refuse("takes off, or what to replace and its replacement"),
                }
            }
        }
    }

    fn replacement(&mut self, from: &str, to: &str, is_domain: bool) -> Result<String, String> {
        let dots: &[char] = if is_domain { &['.'] } else { &[] };
        let pair = match (from.strip_prefix("~*"), from.strip_prefix('~')) {
            (Some(regex), _) => [format!("~{}", pattern::translate(regex, true)?), self.template(to)?],
            (_, Some(regex)) => [format!("~{}", pattern::translate(regex, is_domain)?), self.template(to)?],
            _ => [self.template(from.trim_start_matches(dots))?, self.template(to.trim_start_matches(dots))?],
        };
        Ok(join_words(&pair))
    }
}
