//! What a proxy removes from and adds to the headers (RFC 9110 §7.6, RFC 7239).

use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gateway_routes::path::DecodedPath;
use gateway_routes::{KeySource, is_hop_by_hop};
use http::header::{self, AsHeaderName, Entry};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, Version, request};
use service_kit::AllowList;

use super::refusal::Refusal;
use super::target::Target;

const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
/// A request that names the gateway this often in `Via` is in a loop.
const HOPS_MAX: usize = 8;
pub(crate) const WEBSOCKET: &str = "websocket";

/// The other end of a client's connection.
pub(crate) struct Peer {
    ip: IpAddr,
    is_secure: bool,
    /// Whether its `Forwarded` and `X-Forwarded-*` headers are kept.
    is_trusted: bool,
    /// Formatted once for all of the connection's requests.
    ip_text: HeaderValue,
    /// The `Forwarded` element of its first request, with the offset of the authority in it.
    first_forwarded: OnceLock<(HeaderValue, usize)>,
}

/// In the extensions of a 304: the response that it stands for.
#[derive(Clone)]
pub(crate) struct Unmodified {
    /// `None` if it has none, or has a content coding.
    pub(crate) kind: Option<HeaderValue>,
    pub(crate) length: u64,
}

impl Peer {
    pub(crate) fn new(ip: IpAddr, is_secure: bool, trusted: &AllowList) -> Peer {
        let ip = ip.to_canonical();
        Peer {
            ip,
            is_secure,
            is_trusted: trusted.allows("", ip),
            ip_text: value(ip.to_string().into()),
            first_forwarded: OnceLock::new(),
        }
    }

    pub(crate) fn ip(&self) -> IpAddr {
        self.ip
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }

    /// Whether the client uses TLS, as far as trusted proxies tell.
    pub(crate) fn is_client_secure(&self, headers: &HeaderMap) -> bool {
        let told = self.is_trusted.then(|| elements(headers, X_FORWARDED_PROTO).next()).flatten();
        told.map_or(self.is_secure, |scheme| scheme.eq_ignore_ascii_case("https") || scheme == "wss")
    }

    fn forwarded(&self, authority: &[u8]) -> HeaderValue {
        let (first, offset) = self.first_forwarded.get_or_init(|| {
            let (ip, scheme) = (self.ip, self.scheme());
            let node = if ip.is_ipv4() { ip.to_string() } else { format!("\"[{ip}]\"") };
            let prefix = format!("for={node};proto={scheme};host=\"");
            (value([prefix.as_bytes(), authority, b"\""].concat()), prefix.len())
        });
        let (prefix, rest) = first.as_bytes().split_at(*offset);
        if rest.strip_suffix(b"\"") == Some(authority) {
            first.clone()
        } else {
            value([prefix, authority, b"\""].concat())
        }
    }

    /// The client's address: behind trusted proxies, the last one in `X-Forwarded-For` that is not theirs.
    pub(crate) fn client_ip(&self, headers: &HeaderMap, trusted: &AllowList) -> IpAddr {
        if !self.is_trusted {
            return self.ip;
        }
        let mut client = self.ip;
        // Some load balancers add the client's port.
        let address = |hop: &str| hop.parse().or_else(|_| hop.parse().map(|hop: SocketAddr| hop.ip())).ok();
        for hop in elements(headers, X_FORWARDED_FOR).rev().map_while(address) {
            client = hop;
            if !trusted.allows("", hop) {
                break;
            }
        }
        client
    }
}

/// Makes a client's headers those for the backend, apart from what [`add_forwarding`] adds.
pub(crate) fn prepare_request(
    head: &mut request::Parts,
    target: &Target,
    peer: &Peer,
) -> Result<(), Refusal> {
    let headers = &mut head.headers;
    if headers.keys().any(|name| is_hop_by_hop(name) || is_dropped(name, peer) || name == header::VIA) {
        end_hop(headers, |name| is_dropped(name, peer))?;
    }
    if head.version == Version::HTTP_2 {
        join(headers, header::COOKIE, b"; ", None);
    }
    set_host(headers, target);
    Ok(())
}

/// Tells the backend who has asked, for what, and through whom.
pub(crate) fn add_forwarding(headers: &mut HeaderMap, version: Version, target: &Target, peer: &Peer) {
    let forwarded = peer.forwarded(target.authority.as_bytes());
    let scheme = match peer.is_secure {
        true => const { HeaderValue::from_static("https") },
        false => const { HeaderValue::from_static("http") },
    };
    // For a connection's first request. Later ones inherit the room.
    headers.reserve(5);
    headers.append(header::VIA, via(version));
    if peer.is_trusted {
        join(headers, header::FORWARDED, b", ", Some(forwarded));
        join(headers, X_FORWARDED_FOR, b", ", Some(peer.ip_text.clone()));
        headers.entry(X_FORWARDED_PROTO).or_insert(scheme);
        headers.entry(X_FORWARDED_HOST).or_insert_with(|| target.authority.clone());
    } else {
        headers.append(header::FORWARDED, forwarded);
        headers.append(X_FORWARDED_FOR, peer.ip_text.clone());
        headers.append(X_FORWARDED_PROTO, scheme);
        headers.append(X_FORWARDED_HOST, target.authority.clone());
    }
}

/// [`prepare_request`] for a `transparent` route, which leaves the forwarding headers to its own rules.
pub(crate) fn prepare_transparently(head: &mut request::Parts, target: &Target) -> Result<(), Refusal> {
    if head.headers.keys().any(|name| is_hop_by_hop(name) || name == header::EXPECT || name == header::VIA) {
        end_hop(&mut head.headers, |name| name == header::EXPECT)?;
    }
    if head.version == Version::HTTP_2 {
        join(&mut head.headers, header::COOKIE, b"; ", None);
    }
    set_host(&mut head.headers, target);
    Ok(())
}

fn set_host(headers: &mut HeaderMap, target: &Target) {
    if host(headers) != Some(&target.authority) {
        headers.insert(header::HOST, target.authority.clone());
    }
}

/// The first `Host`. Clients send it before the other headers, so a scan finds it sooner than a hash.
pub(crate) fn host(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers.iter().find(|(name, _)| **name == header::HOST).map(|(_, host)| host)
}

/// Checks and removes the headers of a request that are addressed to the gateway.
fn end_hop(headers: &mut HeaderMap, is_dropped: impl Fn(&HeaderName) -> bool) -> Result<(), Refusal> {
    check_codings(headers).map_err(|()| Refusal::NotImplemented("the only transfer coding is chunked"))?;
    if elements(headers, header::VIA).filter(|hop| hop.ends_with(" althing")).count() >= HOPS_MAX {
        return Err(Refusal::Loop);
    }
    let takes_trailers = elements(headers, header::TE).any(|coding| coding.eq_ignore_ascii_case("trailers"));
    remove_where(headers, is_dropped);
    if takes_trailers {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    Ok(())
}

/// The gateway answers `Expect: 100-continue` itself, when it begins to read the body.
fn is_dropped(name: &HeaderName, peer: &Peer) -> bool {
    let text = name.as_str();
    // No proxy spells its own headers so.
    let is_disguised =
        || text.starts_with('x') && text.contains(is_odd) && is_forwarding(&usual_spelling(name));
    name == header::EXPECT || (!peer.is_trusted && is_forwarding(text)) || is_disguised()
}

/// Makes a backend's headers those for the client.
///
/// # Errors
/// The body has a transfer coding that would be lost with its header.
pub(crate) fn prepare_response<B>(response: &mut Response<B>) -> Result<(), ()> {
    let version = std::mem::replace(response.version_mut(), Version::HTTP_11);
    let headers = response.headers_mut();
    if has(headers, &header::TRANSFER_ENCODING) {
        check_codings(headers)?;
        headers.remove(header::CONTENT_LENGTH);
    }
    remove_where(headers, |_| false);
    headers.append(header::VIA, via(version));
    Ok(())
}

/// For a standard name that most messages lack. Comparing their few names with it costs less than hashing it.
#[inline]
pub(crate) fn has(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.keys().any(|key| key == name)
}

/// Whether a message is the last on its connection.
pub(crate) fn asks_to_close(headers: &HeaderMap) -> bool {
    has(headers, &header::CONNECTION)
        && elements(headers, header::CONNECTION).any(|option| option.eq_ignore_ascii_case("close"))
}

pub(crate) fn is_grpc(head: &request::Parts) -> bool {
    let subtype = || {
        head.headers
            .get(header::CONTENT_TYPE)
            .and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"))
    };
    head.version == Version::HTTP_2 && matches!(subtype(), Some([] | [b'+' | b';', ..]))
}

/// The `Content-Type` in lower case, without parameters.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    essence(headers.get(header::CONTENT_TYPE))
}

/// The same of a header's value.
pub(crate) fn essence(content_type: Option<&HeaderValue>) -> String {
    let kind = content_type.and_then(|kind| kind.as_bytes().split(|byte| matches!(byte, b';' | b',')).next());
    let kind = kind.and_then(|kind| str::from_utf8(kind).ok());
    kind.unwrap_or_default().trim().to_ascii_lowercase()
}

pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    media_type(headers) == "text/event-stream"
}

/// Whether a body is read piece by piece, so that it must not be held back.
pub(crate) fn is_stream(headers: &HeaderMap) -> bool {
    let kind = media_type(headers);
    matches!(kind.as_str(), "text/event-stream" | "application/x-ndjson" | "application/jsonl")
        || ["application/grpc", "application/connect+"].iter().any(|start| kind.starts_with(start))
        || headers.get("x-accel-buffering").is_some_and(|value| value == "no")
}

/// The protocols that a request offers to switch to. HTTP itself and TLS are left out: they would open a tunnel past the routes.
pub(crate) fn offered_upgrade(head: &request::Parts) -> Option<HeaderValue> {
    let lists =
        |name, token| elements(&head.headers, name).any(|element| element.eq_ignore_ascii_case(token));
    if head.version != Version::HTTP_11
        || !has(&head.headers, &header::UPGRADE)
        || !lists(header::CONNECTION, "upgrade")
    {
        return None;
    }
    if lists(header::UPGRADE, WEBSOCKET) {
        return (head.method == Method::GET).then(|| HeaderValue::from_static(WEBSOCKET));
    }
    let is_allowed = |offer: &&str| {
        let name = offer.split(['/', '-', ' ', ';']).next().unwrap_or_default();
        !["h2c", "h2", "http", "tls", "?"].iter().any(|barred| name.eq_ignore_ascii_case(barred))
    };
    let offers: Vec<_> = elements(&head.headers, header::UPGRADE).filter(is_allowed).collect();
    HeaderValue::try_from(offers.join(", ")).ok().filter(|offers| !offers.is_empty())
}

/// The hash of a request's key. Without the header or cookie, the client's address stands in.
pub(crate) fn request_key(source: &KeySource, head: Option<&request::Parts>, client: IpAddr) -> u64 {
    let path;
    let found = match source {
        KeySource::Route => return 0,
        KeySource::Ip => None,
        KeySource::Path => {
            path = head.map(|head| DecodedPath::decode(head.uri.path()));
            path.as_deref()
        }
        KeySource::Header(name) => head.and_then(|head| head.headers.get(name)).map(HeaderValue::as_bytes),
        KeySource::Cookie(name) => head.and_then(|head| cookies(&head.headers, name).next()),
    };
    match (found, client) {
        (Some(bytes), _) => balancing::hash(bytes),
        (None, IpAddr::V4(ip)) => balancing::hash(&ip.to_ipv6_mapped().octets()),
        (None, IpAddr::V6(ip)) => balancing::hash(&ip.octets()),
    }
}

/// The elements of a comma-separated header, over all of its lines. One that is not UTF-8 reads as `?`.
pub(crate) fn elements(
    headers: &HeaderMap,
    name: impl AsHeaderName,
) -> impl DoubleEndedIterator<Item = &str> {
    let parts =
        headers.get_all(name).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    parts.map(|part| str::from_utf8(part.trim_ascii()).unwrap_or("?")).filter(|element| !element.is_empty())
}

/// The user and the password that a request offers (RFC 7617).
pub(crate) fn credentials(headers: &HeaderMap) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((decoded[..colon].to_vec(), decoded[colon + 1..].to_vec()))
}

/// The values of all cookies of this name.
pub(crate) fn cookies<'a>(headers: &'a HeaderMap, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let lines = headers.get_all(header::COOKIE).into_iter();
    let pairs = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    pairs.filter_map(move |pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
}

fn check_codings(headers: &HeaderMap) -> Result<(), ()> {
    let mut codings = elements(headers, header::TRANSFER_ENCODING);
    let is_plain = codings.next().is_none_or(|coding| coding.eq_ignore_ascii_case("chunked"))
        && codings.next().is_none();
    if is_plain { Ok(()) } else { Err(()) }
}

/// Removes the hop-by-hop headers, those that `Connection` names, and those for which `also` holds.
fn remove_where(headers: &mut HeaderMap, also: impl Fn(&HeaderName) -> bool) {
    let mut doomed = Vec::new();
    let mut has_connection = false;
    for name in headers.keys() {
        if name == header::CONNECTION {
            has_connection = true;
        } else if is_hop_by_hop(name) || also(name) {
            doomed.push(name.clone());
        }
    }
    if has_connection && let Entry::Occupied(lines) = headers.entry(header::CONNECTION) {
        for line in lines.iter().filter(|line| *line != "keep-alive") {
            let names = line.as_bytes().split(|byte| *byte == b',');
            doomed.extend(names.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok()));
        }
        lines.remove();
    }
    for name in doomed {
        headers.remove(name);
    }
}

/// Removes `name`, and each header that a backend may read as `name`.
pub(crate) fn remove_every_spelling(headers: &mut HeaderMap, name: &HeaderName) {
    let is_same = |(one, other): (u8, u8)| {
        one == other || !(one.is_ascii_alphanumeric() || other.is_ascii_alphanumeric())
    };
    let name = name.as_str();
    let is_spelling = |key: &&HeaderName| {
        key.as_str().len() == name.len() && key.as_str().bytes().zip(name.bytes()).all(is_same)
    };
    let spellings: Vec<HeaderName> = headers.keys().filter(is_spelling).cloned().collect();
    for spelling in spellings {
        headers.remove(spelling);
    }
}

/// CGI and its heirs read `_` as `-`, and some of them `.` and other signs too.
fn usual_spelling(name: &HeaderName) -> String {
    name.as_str().replace(is_odd, "-")
}

fn is_odd(letter: char) -> bool {
    !(letter.is_ascii_alphanumeric() || letter == '-')
}

fn is_forwarding(name: &str) -> bool {
    matches!(name, "forwarded" | "x-real-ip") || name.starts_with("x-forwarded-")
}

/// Makes one line of a header's lines and `last`, because many servers read only the first line.
fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8], last: Option<HeaderValue>) {
    let lines = headers.get_all(&name);
    let joined = match lines.iter().count() + usize::from(last.is_some()) {
        0 | 1 => last,
        _ => Some(value(
            lines.iter().chain(&last).map(HeaderValue::as_bytes).collect::<Vec<_>>().join(separator),
        )),
    };
    if let Some(joined) = joined {
        headers.insert(name, joined);
    }
}

fn via(version: Version) -> HeaderValue {
    match version {
        Version::HTTP_10 => const { HeaderValue::from_static("1.0 althing") },
        Version::HTTP_2 => const { HeaderValue::from_static("2 althing") },
        _ => const { HeaderValue::from_static("1.1 althing") },
    }
}

fn value(bytes: Vec<u8>) -> HeaderValue {
    HeaderValue::from_maybe_shared(Bytes::from(bytes)).expect("made of header values and printable text")
}
