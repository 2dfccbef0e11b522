//! The fields of a route. This one table gives the parser its defaults and `althing route add` its flags.

use serde_json::Value;

use self::FieldKind::{Lines, List, Number, Switch, Text};

/// One setting of a route.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// Its key in a file. The flag has `-` for `_`.
    pub name: &'static str,
    /// What it takes.
    pub kind: FieldKind,
    /// The value that applies if none is given.
    pub default: Option<&'static str>,
    /// One line for people.
    pub help: &'static str,
    /// Whether it is one of a web server's settings. Such a field may read the client's own headers, or hand the request to another route.
    pub(crate) is_of_web_server: bool,
}

/// What a [`Field`] takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// `true` or `false`.
    Switch,
    /// A whole number.
    Number,
    /// Text, with a placeholder that describes it.
    Text(&'static str),
    /// One text or a list of them.
    List(&'static str),
    /// The same, but a comma does not separate them.
    Lines(&'static str),
}

impl Field {
    /// The JSON for what a user typed. Text that does not fit the field stays text, for validation to refuse.
    pub fn value(&self, text: &str) -> Value {
        let typed = match self.kind {
            Switch => text.parse::<bool>().ok().map(Value::from),
            Number => text.parse::<u32>().ok().map(Value::from),
            Text(_) | List(_) | Lines(_) => None,
        };
        typed.unwrap_or_else(|| text.into())
    }
}

const DURATION: FieldKind = Text("DURATION");
const KEY: FieldKind = Text("KEY");

/// Every field but `name`.
#[rustfmt::skip]
pub const FIELDS: &[Field] = &[
    field("host", List("HOST"), Some("*"), "Hosts to match, such as web.test, *.web.test or web.*"),
    field("path", Text("PREFIX"), Some("/"), "Path prefix to match, by whole segments"),
    web("match", Text("KIND"), Some("segments"), "How path matches: segments, prefix, final-prefix, exact, first or none"),
    web("regex", Text("REGEX"), None, "A regular expression that the decoded path must match"),
    web("order", Number, Some("0"), "Regular expressions of one host are tried in this order"),
    web("internal", Switch, None, "Answer only internal redirects and auth_path; clients get 404"),
    web("gateways", List("NAME"), None, "Serve it only on the gateways with these names"),
    web("listeners", List("NAME"), None, "Serve it only on the listeners with these names or ports; 80/ipv4 is one address family"),
    web("location_name", Text("NAME"), None, "The @NAME by which X-Accel-Redirect finds it, beside the route's name"),
    web("source", Text("FILE"), None, "The configuration that it was imported from, for `apply --prune`"),
    web("defaults", Text("NAME"), Some("althing"), "Whose defaults apply to the fields that are not given: althing or nginx"),
    field("service", Text("NAME"), None, "The service whose healthy instances get the requests"),
    web("backends", List("ADDRESS"), None, "Fixed backends instead: HOST:PORT or unix:PATH, with an optional =WEIGHT"),
    web("root", Text("DIR"), None, "Serve files: the request's path is appended to this directory"),
    web("alias", Text("PATH"), None, "Serve files: this replaces the matched prefix, or with regex the whole path"),
    web("index", List("FILE"), Some("index.html"), "Files that answer for a directory"),
    web("try_files", Lines("PATH"), None, "Files to look for; the last entry is the fallback: a path, @ROUTE or =STATUS"),
    web("precompressed", Switch, None, "Serve FILE.gz in place of FILE to clients that take gzip"),
    web("types", List("EXTENSION=TYPE"), None, "Media types that differ from the built-in ones"),
    web("default_type", Text("TYPE"), Some("application/octet-stream"), "The media type for other extensions"),
    web("rules", Lines("RULE"), None, "Rules that run first, such as 'rewrite ^/old/(.*) /new/$1 permanent' or 'return 200 ok'"),
    field("split", List("SERVICE=WEIGHT"), None, "Divide the requests among services, such as web=90,web-next=10"),
    field("split_by", KEY, None, "What keeps a client with one of them: ip, path, header:NAME or cookie:NAME"),
    field("redirect", Text("URL"), None, "Answer with a redirect, such as https://www.web.test$request_uri"),
    field("redirect_status", Number, Some("308"), "The status of that redirect: 301, 302, 303, 307 or 308"),
    field("acme", Switch, None, "Obtain and renew a certificate for each host by ACME"),
    field("https_only", Switch, None, "Redirect plain HTTP requests to HTTPS"),
    field("https_port", Number, Some("443"), "The port in that redirect"),
    field("rewrite", Text("PREFIX"), None, "Replace the matched path prefix with this one; / strips it"),
    field("request_headers", Lines("NAME: VALUE"), None, "Headers to set for the backend; an empty value removes one"),
    field("response_headers", Lines("NAME: VALUE"), None, "Headers to set for the client; an empty value removes one"),
    web("add_headers", Lines("NAME: VALUE"), None, "Headers to add to successful responses and redirects"),
    web("add_headers_always", Lines("NAME: VALUE"), None, "Headers to add to every response"),
    web("add_headers_by_status", Lines("STATUSES NAME: VALUE"), None, "Headers to add to the responses with these statuses, such as 200,300-399"),
    web("expires", Text("TIME"), None, "Set Expires and Cache-Control on successful responses: a duration, max, epoch or no-cache"),
    web("charset", Text("NAME"), None, "Add this charset to text types that name none"),
    web("location_rewrites", Lines("FROM TO"), None, "Replace a prefix, or a ~REGEX, in a backend's Location and Refresh headers"),
    web("cookie_paths", Lines("FROM TO"), None, "The same for the Path of its cookies"),
    web("cookie_domains", Lines("FROM TO"), None, "Replace the Domain of its cookies"),
    web("error_pages", Lines("STATUSES TARGET"), None, "Answer these errors from a path, an @ROUTE or with a redirect, such as '502,504 /down.html'"),
    web("intercept_errors", Switch, None, "Apply error_pages to the backends' responses too"),
    web("accel_redirect", Switch, None, "Follow a backend's X-Accel-Redirect header"),
    web("transparent", Switch, None, "Pass on the client's Forwarded and X-Forwarded-* headers unchecked, and add none"),
    web("drop_underscores", Switch, None, "Drop the client's headers that have an underscore in their names"),
    web("drop_body", Switch, None, "Send requests to the backends without their bodies"),
    web("buffer_requests", Switch, None, "Read a whole request body before a backend is chosen, except of gRPC calls"),
    web("buffer_responses", Switch, None, "Read a response as fast as the backend sends it, except of streams"),
    web("upgrades", Text("KIND"), Some("all"), "Protocol upgrades to pass on: all, websocket or none"),
    web("real_ip_from", List("RANGE"), None, "Take the client's address from a header if the peer has one of these addresses"),
    web("real_ip_header", Text("NAME"), Some("X-Real-IP"), "That header, whose last address counts"),
    web("real_ip_recursive", Switch, None, "Skip the addresses in it that are in real_ip_from too"),
    field("allow", List("RANGE"), None, "Serve only clients with these addresses or CIDR ranges"),
    field("deny", List("RANGE"), None, "Refuse clients with these addresses or CIDR ranges, even if allowed"),
    field("max_body", Text("SIZE"), None, "Largest request body, such as 10MiB; 0: no limit"),
    field("compress", Switch, None, "Compress text responses with gzip"),
    web("compress_types", List("TYPE"), None, "The media types to compress, or *, if not all text"),
    web("basic_auth_file", Text("FILE"), None, "Require a password from this htpasswd file"),
    web("basic_auth_users", Lines("USER:HASH"), None, "Require a password from these htpasswd lines"),
    web("basic_auth_realm", Text("TEXT"), Some("Restricted"), "What browsers show when they ask for it"),
    web("auth_path", Text("PATH"), None, "Ask the route of this path first, as nginx's auth_request does"),
    field("auth_url", Text("URL"), None, "Ask this URL first, and forward a request only if it answers 2xx"),
    field("auth_headers", List("NAME"), None, "Headers of that answer to pass to the backend"),
    field("proxy_protocol", Text("VERSION"), None, "Send a PROXY protocol header to a tcp route's backends: v1 or v2"),
    field("tag", Text("TAG"), None, "Use only the instances that have this tag"),
    field("protocol", Text("NAME"), Some("http"), "Protocol to the backends: http (HTTP/2 for gRPC calls), http2, grpc or tcp"),
    field("tls", Switch, None, "Connect to the backends over TLS"),
    field("tls_server_name", Text("NAME"), None, "The name in the backends' certificates, if not their address"),
    web("tls_ca_file", Text("FILE"), None, "CA certificates that verify this route's backends, if not the gateway's"),
    web("tls_skip_verify", Switch, None, "Do not verify the backends' certificates (insecure)"),
    web("affinity_cookie", Text("NAME"), None, "Set this cookie, and keep each client with its backend by it"),
    web("drain", List("NAME"), None, "Fixed backends, or services of a split, that get only the clients whose cookie names them"),
    web("panic_threshold", Number, None, "Ignore health checks while less than this percentage of the instances pass them"),
    field("policy", Text("NAME"), Some("p2c"), "random, round-robin, weighted, least-connections, p2c, ring, maglev or bounded-load"),
    field("hash_by", KEY, Some("ip"), "What ring, maglev and bounded-load hash: ip, path, header:NAME or cookie:NAME"),
    field("slow_start", DURATION, Some("0s"), "Time over which a new or recovered backend's share rises"),
    field("timeout", DURATION, Some("5m"), "Time for the response headers, over all attempts; 0: no limit"),
    field("attempt_timeout", DURATION, Some("0s"), "Time for one attempt of a request that can be retried; 0: no limit"),
    field("connect_timeout", DURATION, Some("2s"), "Time for connecting to a backend"),
    field("idle_timeout", DURATION, Some("1h"), "Longest silence in a response body, WebSocket or TCP connection; 0: no limit"),
    web("close_after", DURATION, None, "Close a TCP connection or tunnel this long after its backend turns critical or leaves"),
    field("backend_idle_timeout", DURATION, Some("30s"), "Time for which an unused backend connection is kept; 0: never reuse one"),
    field("backend_max_age", DURATION, Some("10m"), "Age at which a backend connection gets no further request"),
    field("retries", Number, Some("2"), "Further attempts, where they are safe and within the budget"),
    web("retry_on", Text("KIND"), Some("errors"), "What is retried: errors (also 502, 503 and 504) or connection (only failed and broken ones)"),
    field("hedge_after", DURATION, Some("0s"), "Send an idempotent request to a second backend after this time; 0: never"),
    field("eject_after", Number, Some("5"), "Failures in a row that eject a backend; 0: no outlier ejection"),
    field("eject_for", DURATION, Some("1s"), "Time between the probes of an ejected backend"),
    web("eject_on", Text("KIND"), Some("errors"), "What ejection counts: errors, or only unreachable backends"),
    field("breaker_after", Number, Some("10"), "Failed requests in a row that open the circuit breaker; 0: no breaker"),
    field("breaker_for", DURATION, Some("250ms"), "Time between the probes of an open breaker"),
    field("breaker_on", Text("KIND"), None, "What the breaker counts: unreachable, or errors (the default only with breaker_after or breaker_for)"),
    field("max_concurrent", Number, Some("16384"), "Most requests in flight on one gateway; one client address gets three quarters"),
    field("rate_limit", Text("N/UNIT"), None, "Most requests per second, minute or hour, such as 100/s"),
    field("rate_burst", Number, None, "Requests admitted at once, if not the N of the rate limit"),
    field("rate_by", KEY, Some("route"), "What has a limit of its own: route, ip, path, header:NAME or cookie:NAME"),
    field("rate_scope", Text("SCOPE"), Some("local"), "local (each gateway counts alone) or cluster"),
    field("primary_tag", Text("TAG"), None, "Send writes to the instances with this tag, and reads to the others"),
    field("sticky_for", DURATION, Some("5s"), "Time for which a client's reads follow its write to the primary"),
    field("sticky_by", KEY, Some("ip"), "What identifies that client: ip, path, header:NAME or cookie:NAME"),
    field("idempotency", Text("MODE"), Some("off"), "Idempotency-Key on POST and PATCH: off, optional or required"),
    field("idempotency_ttl", DURATION, Some("24h"), "Time for which a key's response is replayed"),
    field("idempotency_by", List("KEY"), None, "What identifies the owner of a key: ip, header:NAME or cookie:NAME"),
    field("cache", Switch, None, "Cache responses as their Cache-Control allows"),
];

/// What `defaults: nginx` changes.
pub const NGINX_DEFAULTS: [(&str, &str); 16] = [
    ("match", "prefix"),
    ("policy", "weighted"),
    ("timeout", "60s"),
    ("connect_timeout", "60s"),
    ("idle_timeout", "60s"),
    ("max_body", "1MiB"),
    ("retry_on", "connection"),
    ("eject_after", "1"),
    ("eject_on", "unreachable"),
    ("breaker_after", "0"),
    ("upgrades", "none"),
    ("buffer_requests", "true"),
    ("buffer_responses", "true"),
    ("transparent", "true"),
    ("drop_underscores", "true"),
    ("accel_redirect", "true"),
];

const fn web(
    name: &'static str,
    kind: FieldKind,
    default: Option<&'static str>,
    help: &'static str,
) -> Field {
    Field { is_of_web_server: true, ..field(name, kind, default, help) }
}

const fn field(
    name: &'static str,
    kind: FieldKind,
    default: Option<&'static str>,
    help: &'static str,
) -> Field {
    Field { name, kind, default, help, is_of_web_server: false }
}
