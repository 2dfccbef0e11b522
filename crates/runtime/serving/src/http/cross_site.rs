//! Keeps other sites' pages from acting through their visitor's browser (cross-site request forgery, DNS rebinding).
//!
//! CORS only decides who may read a response: a browser sends a form's `POST` from any page, with the visitor's client certificate.
//! So such requests are recognised by `Sec-Fetch-Site` and `Origin`, which pages cannot forge and other clients do not send.
//!
//! Without TLS there is no `Sec-Fetch-Site`, and a proxy that rewrites `Host` makes our own page's `Origin` look foreign. So that page
//! adds [`OWN_PAGE_HEADER`]. Another site cannot: its browser would first ask with `OPTIONS`, and be refused.

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use http::{Method, Request, StatusCode, Uri, header};
use types::sync::lock;

use super::allow_list::AllowList;
use super::cors::{Rejection, authority, host};
use crate::connection::Peer;

/// Never add it to `Access-Control-Allow-Headers`.
const OWN_PAGE_HEADER: &str = "althing-same-origin";
/// The dashboard's files. They hold no data, and the page shows why its requests are refused.
const OWN_PAGE_PATH: &str = "/ui";
/// They hold no data, and monitors call them with a browser's headers.
const PROBE_PATHS: [&str; 4] = ["/health", "/readyz", "/livez", "/version"];
const WARN_EVERY: Duration = Duration::from_secs(60);

sim_hooks::process_local! {
    static WARNED_AT: Mutex<Option<Instant>> = Mutex::new(None);
}

/// The rules of one port.
#[derive(Clone, Copy, Debug)]
pub struct SiteGuard<'a> {
    /// `--cors`.
    pub origins: &'a AllowList,
    /// `--host-whitelist`.
    pub hosts: &'a AllowList,
    /// Whether requests need a user.
    pub has_authentication: bool,
}

impl SiteGuard<'_> {
    /// For Althing's own APIs: another site must be named in `--cors`, and `*` is not enough. Links to them work from anywhere.
    ///
    /// # Errors
    /// The request comes from another site, or may do so.
    pub fn check<B>(&self, request: &Request<B>) -> Result<(), Rejection> {
        if self.is_foreign(request) && !is_followed_link(request) {
            return match proxied_origin(request) {
                Some(origin) => self.check_proxied(request, origin),
                None => Err(foreign_rejection(request)),
            };
        }
        let is_from_page = is_from_browser(request) || request.headers().contains_key(header::ORIGIN);
        if is_from_page && self.may_be_rebound(request) && !holds_no_data(request) {
            return Err(rebound_rejection(request));
        }
        Ok(())
    }

    /// For etcd's API, which `*` in `--cors` opens to all sites, as in etcd. A site that is not named there does not get to use its
    /// visitor's client certificate as a login.
    ///
    /// # Errors
    /// The request is a `POST` or opens a websocket, and comes from a site that `--cors` leaves out. Or it may come from a rebound name.
    pub fn check_etcd<B>(&self, request: &mut Request<B>) -> Result<(), Rejection> {
        // Some websocket libraries make up an origin.
        if !is_from_browser(request) {
            return Ok(());
        }
        let is_call = request.method() == Method::POST || request.headers().contains_key(header::UPGRADE);
        let is_guarded = !self.origins.names("*");
        if !self.is_foreign(request) {
            let is_refused = is_guarded && self.may_be_rebound(request) && !holds_no_data(request);
            return if is_refused { Err(rebound_rejection(request)) } else { Ok(()) };
        }
        if is_guarded && is_call {
            return Err(foreign_rejection(request));
        }
        if let Some(peer) = request.extensions_mut().get_mut::<Peer>() {
            peer.common_name = None;
        }
        Ok(())
    }

    /// The proxy hides the name that the browser has used, so the page's origin is checked for DNS rebinding instead. A login protects
    /// against that, unless it is the proxy's own certificate.
    fn check_proxied<B>(&self, request: &Request<B>, origin: &str) -> Result<(), Rejection> {
        let has_certificate =
            request.extensions().get::<Peer>().is_some_and(|peer| peer.common_name.is_some());
        let is_known =
            origin.parse::<Uri>().is_ok_and(|uri| uri.host().is_some_and(|host| self.is_known(host)));
        if is_known || (self.has_authentication && !has_certificate) {
            return Ok(());
        }
        let text = format!(
            "a page may write through this proxy only if the members are started with --cors {origin}\n"
        );
        Err(reject(request, text))
    }

    /// Whether a page sent it whose origin is neither this server nor named in `--cors`.
    fn is_foreign<B>(&self, request: &Request<B>) -> bool {
        let origin = text(request, header::ORIGIN.as_str());
        if origin.is_some_and(|origin| self.origins.names(origin)) {
            return false;
        }
        // Browsers send this header only over TLS and to loopback. It is right behind a proxy that rewrites `Host`, too.
        if let Some(site) = text(request, "sec-fetch-site") {
            return !matches!(site, "same-origin" | "none");
        }
        let own = authority(request.uri(), request.headers());
        origin.is_some_and(|origin| origin.split_once("://").is_none_or(|(_, sender)| sender != own))
    }

    /// Whether a page calls by a name that may be its own site's, made to resolve to this server (DNS rebinding). Such a page has
    /// no token, and would fail the TLS handshake.
    fn may_be_rebound<B>(&self, request: &Request<B>) -> bool {
        let is_secure = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_secure);
        if is_secure || self.has_authentication || self.is_known(host(request.uri(), request.headers())) {
            return false;
        }
        !self.origins.names(&page_origin(request))
    }

    /// Whether no other site can have this name.
    fn is_known(&self, host: &str) -> bool {
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address || host == "localhost" || host.ends_with(".localhost") || self.hosts.names(host)
    }
}

/// The origin of our own page, where the browser does not say that it is ours.
fn proxied_origin<B>(request: &Request<B>) -> Option<&str> {
    let is_own = request.headers().contains_key(OWN_PAGE_HEADER) && text(request, "sec-fetch-site").is_none();
    text(request, header::ORIGIN.as_str()).filter(|_| is_own)
}

fn is_followed_link<B>(request: &Request<B>) -> bool {
    request.method() == Method::GET && text(request, "sec-fetch-dest") == Some("document")
}

fn holds_no_data<B>(request: &Request<B>) -> bool {
    let path = request.uri().path();
    let is_below =
        |base: &str| path.strip_prefix(base).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    request.method().is_safe() && (is_below(OWN_PAGE_PATH) || PROBE_PATHS.into_iter().any(is_below))
}

/// The origin of the page that has sent a request in plain text. A page that reads from its own origin does not name it.
fn page_origin<B>(request: &Request<B>) -> String {
    match text(request, header::ORIGIN.as_str()) {
        Some(origin) => origin.to_owned(),
        None => format!("http://{}", authority(request.uri(), request.headers())),
    }
}

fn is_from_browser<B>(request: &Request<B>) -> bool {
    if text(request, "sec-fetch-site").is_some() {
        return true;
    }
    let agent = text(request, header::USER_AGENT.as_str()).unwrap_or_default();
    // Monitors and crawlers call themselves "compatible".
    if agent.starts_with("Mozilla/") && !agent.contains("PowerShell/") && !agent.contains("(compatible;") {
        return true;
    }
    // In Firefox a page can change `User-Agent`, but no page can remove `Accept-Language`. Node.js and Deno send that header too. They
    // differ by headers that a page cannot set, and that a browser sends only together with `Sec-Fetch-Site`.
    let is_node = text(request, "sec-fetch-mode").is_some();
    let is_deno =
        text(request, header::ACCEPT_ENCODING.as_str()).is_some_and(|codings| codings.contains("br"));
    request.headers().contains_key(header::ACCEPT_LANGUAGE) && !is_node && !is_deno
}

fn foreign_rejection<B>(request: &Request<B>) -> Rejection {
    let text = "another site's page may not send requests here: add its origin to --cors\n";
    reject(request, text.to_owned())
}

fn rebound_rejection<B>(request: &Request<B>) -> Rejection {
    let text = format!(
        "without TLS or authentication, a browser is served only by an IP address, localhost or this member's own name; \
         if {0} is yours, start the members with --cors {0}\n",
        page_origin(request)
    );
    reject(request, text)
}

/// A browser may hide the answer from its user, so it is logged too.
fn reject<B>(request: &Request<B>, reason: String) -> Rejection {
    let mut warned_at = lock(&WARNED_AT);
    if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
        *warned_at = Some(Instant::now());
        let origin = text(request, header::ORIGIN.as_str());
        tracing::warn!(origin, reason = reason.trim_end(), "refused a web page's request");
    }
    Rejection { status: StatusCode::FORBIDDEN, text: reason }
}

/// A header's value; empty if it is not text, so that it matches nothing.
fn text<'r, B>(request: &'r Request<B>, name: &str) -> Option<&'r str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: (&str, &str) = ("origin", "http://127.0.0.1:2379");
    const OTHER: (&str, &str) = ("origin", "https://other.test");
    const BROWSER: (&str, &str) = ("user-agent", "Mozilla/5.0");
    const CROSS_SITE: (&str, &str) = ("sec-fetch-site", "cross-site");

    #[test]
    fn programs_and_the_servers_own_pages_are_served() {
        assert!(is_served("*", "POST", &[]));
        assert!(is_served("*", "POST", &[OWN]));
        assert!(is_served(
            "*",
            "POST",
            &[("origin", "https://proxy.test"), ("sec-fetch-site", "same-origin")]
        ));
    }

    #[test]
    fn another_site_is_served_only_if_it_is_named() {
        for method in ["GET", "POST", "OPTIONS"] {
            assert!(!is_served("*", method, &[OTHER]));
            assert!(!is_served("*", method, &[CROSS_SITE]));
            assert!(!is_served("*", method, &[("origin", "null")]));
            assert!(!is_served("*", method, &[("origin", "http://127.0.0.1:8080")]));
            assert!(!is_served("*", method, &[("sec-fetch-site", "same-site")]));
            assert!(is_served("https://other.test", method, &[OTHER, CROSS_SITE]));
        }
    }

    #[test]
    fn a_link_is_followed_but_a_form_or_frame_is_refused() {
        assert!(is_served("*", "GET", &[CROSS_SITE, ("sec-fetch-dest", "document")]));
        assert!(!is_served("*", "POST", &[CROSS_SITE, ("sec-fetch-dest", "document")]));
        assert!(!is_served("*", "GET", &[CROSS_SITE, ("sec-fetch-dest", "iframe")]));
    }

    #[test]
    fn a_page_writes_by_an_unlisted_name_only_with_authentication_on() {
        let rebound = request("POST", &[("host", "other.test:2379"), ("origin", "http://other.test:2379")]);
        let (all, listed) = (AllowList::default(), AllowList::parse("other.test"));
        let guard = SiteGuard { origins: &all, hosts: &all, has_authentication: false };
        assert!(guard.check(&rebound).is_err());
        assert!(SiteGuard { hosts: &listed, ..guard }.check(&rebound).is_ok());
        assert!(SiteGuard { has_authentication: true, ..guard }.check(&rebound).is_ok());
    }

    #[test]
    fn a_browser_reads_nothing_by_an_unlisted_name_but_a_program_does() {
        let unset = AllowList::default();
        let guard = SiteGuard { origins: &unset, hosts: &unset, has_authentication: false };
        let read = |headers: &[_]| request("GET", &[&[("host", "other.test:2379")], headers].concat());
        let (language, gzip) = (("accept-language", "*"), ("accept-encoding", "gzip, deflate"));
        let disguised = [("user-agent", "node"), language, gzip];
        for page in [&[BROWSER][..], &[("sec-fetch-site", "same-origin")], &disguised] {
            assert!(guard.check(&read(page)).unwrap_err().text.contains("--cors http://other.test:2379"));
            assert!(guard.check_etcd(&mut read(page)).is_err());
        }
        let node = [("user-agent", "node"), language, gzip, ("sec-fetch-mode", "cors")];
        let deno = [("user-agent", "Deno/2.1"), language, ("accept-encoding", "gzip,br")];
        let powershell = [("user-agent", "Mozilla/5.0 (Windows NT 10.0) PowerShell/7.4")];
        let monitor = [("user-agent", "Mozilla/5.0+(compatible; UptimeRobot/2.0)")];
        for program in [&[("user-agent", "curl/8")][..], &node, &deno, &powershell, &monitor] {
            assert!(guard.check(&read(program)).is_ok() && guard.check_etcd(&mut read(program)).is_ok());
        }
    }

    #[test]
    fn a_browser_reads_by_a_name_that_is_ours_and_always_gets_probes_and_the_dashboards_files() {
        let unset = AllowList::default();
        let guard = SiteGuard { origins: &unset, hosts: &unset, has_authentication: false };
        let mut read = request("GET", &[("host", "n1.test:2379"), BROWSER]);
        let (origins, hosts) =
            (AllowList::parse("http://n1.test:2379"), AllowList::default().naming(["n1.test"]));
        assert!(SiteGuard { origins: &origins, ..guard }.check(&read).is_ok());
        assert!(SiteGuard { hosts: &hosts, ..guard }.check(&read).is_ok());
        for (path, is_served) in
            [("/ui", true), ("/ui/app.js", true), ("/health", true), ("/uix", false), ("/v1/kv/ui", false)]
        {
            *read.uri_mut() = path.parse().unwrap();
            assert_eq!(guard.check(&read).is_ok(), is_served, "{path}");
        }
    }

    #[test]
    fn behind_a_plain_proxy_only_the_own_page_writes_and_only_if_it_cannot_be_rebound() {
        let (proxy, mark) = (("origin", "http://ops.test:8099"), (OWN_PAGE_HEADER, "1"));
        let all = AllowList::default();
        let open = SiteGuard { origins: &all, hosts: &all, has_authentication: false };
        let secured = SiteGuard { has_authentication: true, ..open };
        let mut own = request("POST", &[proxy, mark]);
        assert!(secured.check(&own).is_ok());
        assert!(open.check(&own).unwrap_err().text.contains("--cors http://ops.test:8099"));
        assert!(open.check(&request("POST", &[("origin", "http://10.0.0.1:8099"), mark])).is_ok());
        assert!(secured.check(&request("POST", &[proxy])).is_err());
        assert!(secured.check(&request("POST", &[proxy, mark, CROSS_SITE])).is_err());
        assert!(
            secured
                .check(&request("OPTIONS", &[proxy, ("access-control-request-headers", OWN_PAGE_HEADER)]))
                .is_err()
        );
        own.extensions_mut().insert(Peer {
            common_name: Some("proxy".into()),
            ..Peer::plaintext(([127, 0, 0, 1], 1).into())
        });
        assert!(secured.check(&own).is_err());
    }

    #[test]
    fn by_default_etcds_api_serves_programs_and_no_other_site() {
        let unset = AllowList::default();
        let guard = SiteGuard { origins: &unset, hosts: &unset, has_authentication: false };
        let is_served = |method, headers: &[_]| guard.check_etcd(&mut request(method, headers)).is_ok();
        let upgrade = ("upgrade", "websocket");
        let rebound = [("host", "other.test:2379"), ("origin", "http://other.test:2379"), BROWSER];
        assert!(!is_served("POST", &[OTHER, BROWSER]) && !is_served("GET", &[OTHER, BROWSER, upgrade]));
        assert!(!is_served("POST", &rebound));
        assert!(is_served("POST", &[OWN, BROWSER]) && is_served("GET", &[OTHER, BROWSER]));
        assert!(is_served("POST", &[BROWSER]) && is_served("GET", &[OTHER, upgrade]));
    }

    #[test]
    fn a_star_opens_etcds_api_to_all_sites_but_not_as_their_visitor() {
        assert_eq!(etcd_user("*", &[OTHER, BROWSER]), Ok(None));
        assert_eq!(etcd_user("https://named.test", &[OTHER, BROWSER]), Err(StatusCode::FORBIDDEN));
        for (origins, headers) in
            [("https://other.test", [OTHER, BROWSER]), ("*", [OWN, BROWSER]), ("*", [OTHER; 2])]
        {
            assert_eq!(etcd_user(origins, &headers), Ok(Some("alice".to_owned())));
        }
    }

    fn is_served(origins: &str, method: &str, headers: &[(&'static str, &str)]) -> bool {
        let (origins, hosts) = (AllowList::parse(origins), AllowList::default());
        let guard = SiteGuard { origins: &origins, hosts: &hosts, has_authentication: false };
        guard.check(&request(method, headers)).is_ok()
    }

    /// Who a `POST` with alice's certificate counts as.
    fn etcd_user(origins: &str, headers: &[(&'static str, &str)]) -> Result<Option<String>, StatusCode> {
        let (origins, hosts) = (AllowList::parse(origins), AllowList::default());
        let mut request = request("POST", headers);
        let address = ([127, 0, 0, 1], 1).into();
        request.extensions_mut().insert(Peer {
            is_secure: true,
            common_name: Some("alice".into()),
            ..Peer::plaintext(address)
        });
        let guard = SiteGuard { origins: &origins, hosts: &hosts, has_authentication: true };
        guard.check_etcd(&mut request).map_err(|rejection| rejection.status)?;
        Ok(request.extensions().get::<Peer>().unwrap().common_name.as_deref().map(str::to_owned))
    }

    fn request(method: &str, headers: &[(&'static str, &str)]) -> Request<()> {
        let mut request =
            Request::builder().method(method).header("host", "127.0.0.1:2379").body(()).unwrap();
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        request
    }
}
