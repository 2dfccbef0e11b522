//! A URL that prints without its secrets.
//!
//! It works on the text, without a parser of URLs: an error that quotes a malformed URL must not give its password away either.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

use crate::HIDDEN;

/// The length of a token in the path of Slack's webhooks. Discord's and Telegram's are longer.
const PATH_TOKEN_CHARS_MIN: usize = 24;
/// A shorter value, such as the 1 of `?page=1`, is in many texts by chance.
const QUOTED_BYTES_MIN: usize = 8;

/// A URL as a user gave it, valid or not. It prints with [`HIDDEN`] in the place of:
///
/// - its password, or its user if there is no password, since that is how a token is given;
/// - each value of its query, and its fragment;
/// - each long segment of its path that mixes upper and lower case and digits, as the tokens of chat services' webhooks do.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(transparent)]
pub struct SecretUrl(String);

/// The pieces of a URL, without the marks between them.
struct Parts<'a> {
    /// With its `://`, or empty.
    scheme: &'a str,
    login: Option<&'a str>,
    /// With the port.
    host: &'a str,
    path: &'a str,
    query: Option<&'a str>,
    fragment: Option<&'a str>,
}

impl SecretUrl {
    /// Wraps the text, and checks nothing.
    pub fn new(text: impl Into<String>) -> SecretUrl {
        SecretUrl(text.into())
    }

    /// The whole text, to call or to store it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether it has no text.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Its host and port, as they were written.
    pub fn host_and_port(&self) -> &str {
        Parts::of(&self.0).host
    }

    /// Whether it has [`HIDDEN`] in the place of a secret, as a URL has that was copied from a listing.
    pub fn has_placeholder(&self) -> bool {
        let Parts { login, path, query, .. } = Parts::of(&self.0);
        let values = query.unwrap_or_default().split('&').filter_map(|pair| pair.rsplit('=').next());
        login.unwrap_or_default().split(':').chain(path.split('/')).chain(values).any(|part| part == HIDDEN)
    }

    /// `text` without this URL's secrets. It is for text of others, such as an error page that repeats the request.
    pub fn hide_in(&self, text: &str) -> String {
        let Parts { login, path, query, .. } = Parts::of(&self.0);
        let password = login.and_then(|login| login.split(':').rfind(|part| !part.is_empty()));
        let tokens = path.split('/').filter(|segment| is_token(segment));
        let pairs = query.unwrap_or_default().split('&');
        let values = pairs.map(|pair| pair.split_once('=').map_or(pair, |(_, value)| value));
        hide_in(text, &mut password.into_iter().chain(tokens).chain(values))
    }

    /// As it prints, but with the values of the parameters whose names `is_public` accepts, such as a database's `sslmode`.
    pub fn shown_with(&self, is_public: &dyn Fn(&str) -> bool) -> String {
        let Parts { scheme, login, host, path, query, fragment } = Parts::of(&self.0);
        let mut shown = scheme.to_owned();
        if let Some(login) = login {
            shown += &match login.split_once(':') {
                Some((user, password)) if !password.is_empty() => format!("{user}:{HIDDEN}@"),
                _ => format!("{HIDDEN}@"),
            };
        }
        shown += host;
        let segments = path.split('/').map(|segment| if is_token(segment) { HIDDEN } else { segment });
        shown += &segments.collect::<Vec<_>>().join("/");
        if let Some(query) = query {
            let pairs = query.split('&').map(|pair| shown_pair(pair, is_public));
            shown.push('?');
            shown += &pairs.collect::<Vec<_>>().join("&");
        }
        if fragment.is_some() {
            shown.push('#');
            shown += HIDDEN;
        }
        shown
    }
}

impl<'a> Parts<'a> {
    fn of(text: &'a str) -> Parts<'a> {
        let is_scheme = |start: &str| !start.contains(['/', '?', '#', '@']);
        let scheme = text.find("://").filter(|end| is_scheme(&text[..*end]));
        let (scheme, rest) = text.split_at(scheme.map_or(0, |end| end + "://".len()));
        let (login, rest) = match login_end(scheme, rest) {
            Some(at) => (Some(&rest[..at]), &rest[at + 1..]),
            None => (None, rest),
        };
        let (rest, fragment) = split_off(rest, '#');
        let (rest, query) = split_off(rest, '?');
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        Parts { scheme, login, host, path, query, fragment }
    }
}

/// `text` without those of `secrets` that are long enough to be recognised.
pub fn hide_in(text: &str, secrets: &mut dyn Iterator<Item = &str>) -> String {
    let long = secrets.filter(|secret| secret.len() >= QUOTED_BYTES_MIN);
    long.fold(text.to_owned(), |text, secret| text.replace(secret, HIDDEN))
}

/// The position of the `@` after the login, in what follows the scheme.
fn login_end(scheme: &str, rest: &str) -> Option<usize> {
    let authority = &rest[..rest.find(['/', '?', '#']).unwrap_or(rest.len())];
    if let Some(at) = authority.rfind('@') {
        return Some(at);
    }
    // An unescaped `/`, `?` or `#` in a password ends the authority early, and the start of the password then looks like a port.
    let (_, port) = authority.rsplit_once(':').filter(|_| !authority.ends_with(']'))?;
    let is_number = port.parse::<u16>().is_ok();
    // Only HTTP's URLs often have an `@` of their own after a port.
    if is_number && scheme.starts_with("http") { None } else { rest.rfind('@') }
}

fn split_off(text: &str, mark: char) -> (&str, Option<&str>) {
    text.split_once(mark).map_or((text, None), |(before, after)| (before, Some(after)))
}

fn shown_pair(pair: &str, is_public: &dyn Fn(&str) -> bool) -> String {
    match pair.split_once('=') {
        Some((name, _)) if is_public(name) => pair.to_owned(),
        // Without a value, the name may be a token, and its `=` the padding of Base64.
        Some((name, value)) if !value.trim_matches('=').is_empty() => format!("{name}={HIDDEN}"),
        _ if pair.is_empty() => String::new(),
        _ => HIDDEN.to_owned(),
    }
}

fn is_token(segment: &str) -> bool {
    let has = |class: fn(&u8) -> bool| segment.as_bytes().iter().any(class);
    // A dot is rather in the name of a file, or of a gRPC service.
    segment.len() >= PATH_TOKEN_CHARS_MIN
        && !segment.contains('.')
        && has(u8::is_ascii_uppercase)
        && has(u8::is_ascii_lowercase)
        && has(u8::is_ascii_digit)
}

impl fmt::Display for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.shown_with(&|_| false))
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_string(), f)
    }
}

impl From<String> for SecretUrl {
    fn from(text: String) -> SecretUrl {
        SecretUrl(text)
    }
}

impl From<&str> for SecretUrl {
    fn from(text: &str) -> SecretUrl {
        SecretUrl::new(text)
    }
}

impl FromStr for SecretUrl {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<SecretUrl, Infallible> {
        Ok(SecretUrl::new(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_place_of_a_secret_is_hidden() {
        for (given, shown) in [
            ("http://ann:swordfish@h:80/a", "http://ann:xxxxx@h:80/a"),
            ("redis://:sword@fish@h", "redis://:xxxxx@h"),
            ("https://swordfish@h/", "https://xxxxx@h/"),
            ("https://swordfish:@h/", "https://xxxxx@h/"),
            ("https://h/a?code=swordfish&b=1#swordfish", "https://h/a?code=xxxxx&b=xxxxx#xxxxx"),
            ("https://h?swordfish&c3dvcmRmaXNoIQ==", "https://h?xxxxx&xxxxx"),
            ("https://h/services/T01/B02/sw0rdFishsw0rdFishsw0rdF", "https://h/services/T01/B02/xxxxx"),
            (
                "jdbc:postgresql://a:1,b:2/shop?password=swordfish",
                "jdbc:postgresql://a:1,b:2/shop?password=xxxxx",
            ),
            ("/login?next=http://a&key=swordfish", "/login?next=xxxxx&key=xxxxx"),
            // These are malformed.
            ("ann:swordfish@h:80", "ann:xxxxx@h:80"),
            ("http://ann:sword/fish@h/a", "http://ann:xxxxx@h/a"),
            ("http://ann:#swordfish@h", "http://ann:xxxxx@h"),
            ("redis://ann:7?swordfish@h", "redis://ann:xxxxx@h"),
        ] {
            let url = SecretUrl::new(given);
            assert_eq!((url.to_string(), format!("{url:?}")), (shown.to_owned(), format!("{shown:?}")));
            assert_eq!(
                (url.has_placeholder(), SecretUrl::new(shown).has_placeholder()),
                (false, true),
                "{given}"
            );
        }
    }

    #[test]
    fn a_url_without_a_secret_prints_as_it_is() {
        for text in [
            "",
            "service://stock/reserve",
            "http://[::1]/users/@me",
            "http://h:8080/users/@me?",
            "https://h/orders/123e4567-e89b-12d3-a456-426614174000/TransOutCompensate",
            "http://h/grpc.health.v1.Health.ExtendedService/Check",
        ] {
            assert_eq!(SecretUrl::new(text).to_string(), text);
        }
    }

    #[test]
    fn a_text_that_repeats_a_secret_loses_it_and_keeps_the_rest() {
        let url = SecretUrl::new("http://shopkeeper:old-password@h/a?page=1&code=swordfish");
        let page = "401: no /a?page=1&code=swordfish for shopkeeper with old-password";
        assert_eq!(url.hide_in(page), "401: no /a?page=1&code=xxxxx for shopkeeper with xxxxx");
    }

    #[test]
    fn a_caller_may_name_public_parameters() {
        let url = SecretUrl::new("postgres://app:swordfish@db:1/shop?sslmode=require&password=swordfish");
        let shown = url.shown_with(&|name| name == "sslmode");
        assert_eq!(shown, "postgres://app:xxxxx@db:1/shop?sslmode=require&password=xxxxx");
        assert_eq!(url.host_and_port(), "db:1");
    }
}
