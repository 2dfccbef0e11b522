//! Resource URLs, in the forms that drivers and cloud providers print. No error quotes a URL, because it may hold a password.

use std::time::Duration;

use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use secret::Secret;
use serde::Serialize;
use url::{Host, Url};

const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
const ESCAPE_ADVICE: &str = "percent-encode special characters in the password";

/// Parameters that tune other drivers and pools, in lower case and without `-` and `_`.
const IGNORED: &str = "allowpublickeyretrieval autoreconnect characterencoding charset clientencoding connectionlimit \
    fallbackapplicationname keepalives keepalivescount keepalivesidle keepalivesinterval loadbalancehosts loc parsetime \
    pgbouncer pooltimeout preparethreshold reconnect servertimezone sslnegotiation sslsni supa tcpusertimeout useunicode workaround";

/// What a resource is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum Kind {
    Postgresql,
    Mariadb,
    Mysql,
    Http,
}

/// libpq's `sslmode`, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum SslMode {
    Disable,
    /// Encrypts if the server can.
    Prefer,
    /// Encrypts, and accepts any certificate.
    Require,
    /// Verifies the certificate's chain, but not its name.
    VerifyCa,
    VerifyFull,
}

/// libpq's `channel_binding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum ChannelBinding {
    Disable,
    Prefer,
    Require,
}

/// The methods of libpq's `require_auth`.
const LOGIN_METHODS: [&str; 7] = ["none", "password", "md5", "scram-sha-256", "gss", "sspi", "oauth"];

/// libpq's `sslcertmode`: whether the client certificate is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names say it all")]
pub enum CertificateMode {
    Disable,
    Allow,
    /// The server must ask for it.
    Require,
}

/// A checked resource URL.
#[derive(Clone)]
pub struct Address {
    /// MariaDB and MySQL share their schemes, so this is never `Mysql`.
    pub kind: Kind,
    /// Names and ports; at least one.
    pub hosts: Vec<(String, u16)>,
    /// Decoded from the URL.
    pub user: String,
    /// Decoded from the URL.
    pub password: Option<Secret>,
    /// The URL's path.
    pub database: String,
    /// Whether the login is bound to the TLS connection.
    pub channel_binding: ChannelBinding,
    /// The methods by which PostgreSQL may ask for the login, as libpq names them.
    pub login_methods: Vec<&'static str>,
    /// Whether the client certificate is sent.
    pub certificate_mode: CertificateMode,
    /// PostgreSQL's command-line options for the session.
    pub options: String,
    /// What the server shows as the client of a session.
    pub application_name: String,
    /// For each host.
    pub connect_timeout: Duration,
    asked_ssl_mode: Option<SslMode>,
    has_ca: bool,
    redacted: String,
}

impl Address {
    /// A resource that comes with CA certificates is verified against them, whatever its URL says.
    pub fn parse(text: &str, has_ca: bool) -> Result<Address, String> {
        let text = text.trim();
        let bare = text.strip_prefix("jdbc:").unwrap_or(text);
        let (single, more_hosts) = split_hosts(bare);
        let url = parse_url(&single)?;
        let (kind, default_port) = match url.scheme().split('+').next() {
            Some("postgres" | "postgresql") => (Kind::Postgresql, 5432),
            Some("mariadb" | "mysql" | "mysql2") => (Kind::Mariadb, 3306),
            Some("http") => (Kind::Http, 80),
            Some("https") => (Kind::Http, 443),
            _ => {
                return Err(
                    "the URL must start with postgres://, mysql://, mariadb://, http:// or https://".into()
                );
            }
        };
        if url.fragment().is_some() || url.path().contains('@') {
            return Err(format!("the URL has a stray '#' or '@'; {ESCAPE_ADVICE}"));
        }
        let mut hosts = vec![host_of(&url, default_port)?];
        for host in more_hosts.split(',').skip(1) {
            hosts.push(host_of(&parse_url(&format!("db://{host}"))?, default_port)?);
        }
        let has_database_syntax = hosts.len() > 1 || bare != text || url.scheme().contains(['+', '2']);
        let mut address = Address {
            kind,
            hosts,
            user: decode(url.username())?,
            password: url.password().map(decode).transpose()?.map(Secret::new),
            database: decode(url.path().trim_start_matches('/'))?,
            channel_binding: ChannelBinding::Prefer,
            login_methods: LOGIN_METHODS.into(),
            certificate_mode: CertificateMode::Allow,
            options: String::new(),
            application_name: "althing".to_owned(),
            connect_timeout: CONNECT_TIMEOUT_DEFAULT,
            asked_ssl_mode: None,
            has_ca,
            redacted: redact(&url, kind, more_hosts),
        };
        match kind {
            Kind::Http if url.query().is_some() => Err("a service's URL takes no query".to_owned()),
            Kind::Http if has_database_syntax => Err("a service's URL is http(s)://HOST/PATH".to_owned()),
            Kind::Http if has_ca => Err("a service is verified with the system's CA certificates".to_owned()),
            Kind::Http => Ok(address),
            _ => address.read_query(&url).map(|()| address),
        }
    }

    /// The mode that applies, given the URL and the CA certificates.
    pub fn ssl_mode(&self) -> SslMode {
        match self.asked_ssl_mode {
            Some(SslMode::VerifyCa) => SslMode::VerifyCa,
            _ if self.has_ca => SslMode::VerifyFull,
            None if self.channel_binding == ChannelBinding::Require => SslMode::Require,
            None if self.certificate_mode == CertificateMode::Require => SslMode::Require,
            None if self.kind == Kind::Http => SslMode::Disable,
            // The default of `psql` and `mysql`.
            None => SslMode::Prefer,
            Some(asked) => asked,
        }
    }

    /// Whether it is a database's URL without `sslmode`, so that only CA certificates can make it verify the server.
    pub fn lacks_ssl_mode(&self) -> bool {
        self.kind != Kind::Http && self.asked_ssl_mode.is_none()
    }

    /// The URL as it may be shown. A service's user name may be a token, so it is left out as well.
    pub fn redacted(&self) -> &str {
        &self.redacted
    }

    fn read_query(&mut self, url: &Url) -> Result<(), String> {
        // With an unescaped '?' in the password, the query is the rest of the password.
        let may_be_password =
            url.username().is_empty() && url.query().is_some_and(|query| query.contains('@'));
        for (name, value) in url.query_pairs() {
            self.set(&normalized(&name), &value).map_err(|why| match may_be_password {
                true => format!("a parameter of the URL {why}; {ESCAPE_ADVICE}"),
                false => format!("the URL's parameter {name} {why}"),
            })?;
        }
        if self.has_ca && self.asked_ssl_mode == Some(SslMode::Disable) {
            return Err("CA certificates make no sense with sslmode=disable".to_owned());
        }
        if self.user.is_empty() || self.database.is_empty() {
            return Err(
                "a database URL needs a user and a database: SCHEME://USER:PASSWORD@HOST/DATABASE".into()
            );
        }
        Ok(())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let (word, is_postgres) = (normalized(value), self.kind == Kind::Postgresql);
        if let Some(mode) = ssl_mode(name, &word, self.has_ca)? {
            self.asked_ssl_mode = self.asked_ssl_mode.max(Some(mode));
            return Ok(());
        }
        match (name, word.as_str()) {
            ("user", _) => self.user = value.to_owned(),
            ("password", _) => self.password = Some(value.into()),
            ("dbname", _) => self.database = value.to_owned(),
            ("applicationname", _) => self.application_name = value.to_owned(),
            ("options", _) if is_postgres => self.options += &format!(" {value}"),
            ("schema" | "currentschema", "public") | ("gssencmode", "disable" | "prefer") => {}
            ("schema" | "currentschema", _) if is_postgres => {
                self.options += &format!(" -c search_path={}", value.replace(' ', "\\ "));
            }
            ("channelbinding", "disable") => self.channel_binding = ChannelBinding::Disable,
            ("channelbinding", "prefer") => self.channel_binding = ChannelBinding::Prefer,
            ("channelbinding", "require") if is_postgres => self.channel_binding = ChannelBinding::Require,
            ("requireauth", _) if is_postgres => self.login_methods = login_methods(value)?,
            ("sslcertmode", "disable") if is_postgres => self.certificate_mode = CertificateMode::Disable,
            ("sslcertmode", "allow") if is_postgres => self.certificate_mode = CertificateMode::Allow,
            ("sslcertmode", "require") if is_postgres => self.certificate_mode = CertificateMode::Require,
            ("minprotocolversion", "3.0") | ("maxprotocolversion", "3.0" | "3.2" | "latest")
                if is_postgres => {}
            ("minprotocolversion", _) if is_postgres => {
                return Err("must be 3.0, the version that members speak");
            }
            ("targetsessionattrs" | "targetservertype", "any" | "readwrite" | "primary" | "master") => {}
            ("targetsessionattrs" | "targetservertype", _) => return Err("must allow the primary"),
            ("connecttimeout", _) => match value.parse().map_err(|_| "must be a number of seconds")? {
                0 => {}
                seconds => self.connect_timeout = Duration::from_secs(seconds),
            },
            _ if IGNORED.split_whitespace().any(|ignored| ignored == name) => {}
            _ => return Err("is not supported"),
        }
        Ok(())
    }
}

/// Reads `require_auth`: the allowed methods, or the forbidden ones, each after `!`.
fn login_methods(list: &str) -> Result<Vec<&'static str>, &'static str> {
    let is_negated = list.is_empty() || list.starts_with('!');
    let mut named = Vec::new();
    for entry in list.split_terminator(',') {
        let name = if is_negated { entry.strip_prefix('!') } else { Some(entry) };
        let method = name.filter(|name| LOGIN_METHODS.contains(name));
        named.push(
            method.ok_or("must list methods such as scram-sha-256, either all with '!' or all without")?,
        );
    }
    Ok(LOGIN_METHODS.into_iter().filter(|method| named.contains(method) != is_negated).collect())
}

/// The least that a parameter asks of TLS, if it is about TLS.
fn ssl_mode(name: &str, word: &str, has_ca: bool) -> Result<Option<SslMode>, &'static str> {
    Ok(Some(match (name, word) {
        ("sslmode", "disable" | "disabled")
        | ("ssl" | "usessl" | "requiressl" | "tls" | "verifyservercertificate", "false" | "0") => {
            SslMode::Disable
        }
        ("sslmode" | "tls", "allow" | "prefer" | "preferred") => SslMode::Prefer,
        ("sslmode" | "ssl", "require" | "required" | "noverify" | "trust")
        | ("usessl" | "requiressl", "true" | "1")
        | ("ssl", "true" | "1" | r#"{"rejectunauthorized":false}"#)
        | ("tls", "skipverify")
        | ("sslaccept", "acceptinvalidcerts") => SslMode::Require,
        ("sslmode", "verifyca") | ("verifyservercertificate" | "sslverifycert", "true") => SslMode::VerifyCa,
        ("sslmode", "verifyfull" | "verifyidentity")
        | ("tls" | "sslverifyidentity", "true")
        | ("ssl", r#"{"rejectunauthorized":true}"#)
        | ("sslaccept", "strict")
        | ("sslrootcert", "system") => SslMode::VerifyFull,
        ("sslmode", _) => return Err("must be disable, prefer, require, verify-ca or verify-full"),
        ("sslrootcert" | "sslca", _) if has_ca => SslMode::Require,
        ("sslrootcert" | "sslca", _) => {
            return Err("names a file that members cannot read: give it with --ca-file");
        }
        ("sslcert" | "sslkey", _) => {
            return Err(
                "names a file that members cannot read: give it with --client-cert-file and --client-key-file",
            );
        }
        _ => return Ok(None),
    }))
}

/// The URL with its first host only, and the other hosts, each after a comma.
fn split_hosts(text: &str) -> (String, &str) {
    let start = text.find("://").map_or(0, |at| at + "://".len());
    let end = text[start..].find(['/', '?', '#']).map_or(text.len(), |at| start + at);
    let first = text[..end].rfind('@').unwrap_or(start);
    let comma = text[first..end].find(',').map_or(end, |at| first + at);
    ([&text[..comma], &text[end..]].concat(), &text[comma..end])
}

fn parse_url(text: &str) -> Result<Url, String> {
    Url::parse(text).map_err(|error| format!("the URL is malformed ({error}); {ESCAPE_ADVICE}"))
}

fn host_of(url: &Url, default_port: u16) -> Result<(String, u16), String> {
    let name = match url.host().ok_or("the URL has no host")? {
        Host::Ipv6(address) => address.to_string(),
        host => host.to_string(),
    };
    Ok((name, url.port().unwrap_or(default_port)))
}

fn redact(url: &Url, kind: Kind, more_hosts: &str) -> String {
    let is_hidden = kind == Kind::Http || url.username().is_empty();
    let user = if is_hidden { String::new() } else { format!("{}@", url.username()) };
    let is_password = |pair: &str| {
        url::form_urlencoded::parse(pair.as_bytes()).any(|(name, _)| normalized(&name) == "password")
    };
    let pairs: Vec<_> = url
        .query()
        .into_iter()
        .flat_map(|query| query.split('&'))
        .filter(|pair| !is_password(pair))
        .collect();
    let query = if pairs.is_empty() { String::new() } else { format!("?{}", pairs.join("&")) };
    let host = &url[url::Position::BeforeHost..url::Position::AfterPort];
    format!("{}://{user}{host}{more_hosts}{}{query}", url.scheme(), url.path())
}

fn normalized(word: &str) -> String {
    word.to_ascii_lowercase().replace(['-', '_', ' '], "")
}

fn decode(part: &str) -> Result<String, String> {
    let decoded = percent_decode_str(part).decode_utf8();
    decoded.map(Into::into).map_err(|_| "the URL has percent-escapes that are not UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_decoded_and_never_shown() {
        let address = Address::parse("postgres://app:s%40c,ret@[::1]/shop?sslmode=require", false).unwrap();
        assert_eq!(address.hosts, [("::1".to_owned(), 5432)]);
        assert_eq!(address.password, Some("s@c,ret".into()));
        assert_eq!(address.redacted(), "postgres://app@[::1]/shop?sslmode=require");
        assert_eq!(Address::parse("https://token@pay/tx", false).unwrap().redacted(), "https://pay/tx");

        let jdbc =
            Address::parse("jdbc:postgresql://a:1,[::2],c:3/shop?user=app&password=secret", false).unwrap();
        assert_eq!(jdbc.hosts, [("a".to_owned(), 1), ("::2".to_owned(), 5432), ("c".to_owned(), 3)]);
        assert_eq!(jdbc.password, Some("secret".into()));
        assert_eq!(jdbc.redacted(), "postgresql://a:1,[::2],c:3/shop?user=app");
    }

    #[test]
    fn every_spelling_of_tls_is_understood() {
        for (url, mode) in [
            ("postgresql://u:p@h/d?sslmode=require&channel_binding=require", SslMode::Require),
            ("postgresql://u:p@h/d?options=endpoint%3De&sslrootcert=system", SslMode::VerifyFull),
            (
                "postgresql+psycopg://u:p@h,i/d?target_session_attrs=read-write&sslmode=verify-ca",
                SslMode::VerifyCa,
            ),
            ("postgres://u.ref:p@h:6543/d?pgbouncer=true&connect_timeout=15", SslMode::Prefer),
            ("mysql://u:p@h/d?charset=utf8", SslMode::Prefer),
            ("mysql://u:p@h/d?ssl-mode=DISABLED", SslMode::Disable),
            ("mysql://u:p@h/d?ssl-mode=REQUIRED", SslMode::Require),
            ("mysql://u:p@h/d?ssl={\"rejectUnauthorized\":true}", SslMode::VerifyFull),
            ("jdbc:mysql://h/d?user=u&sslMode=VERIFY_IDENTITY&useSSL=true", SslMode::VerifyFull),
        ] {
            let address = Address::parse(url, false).expect(url);
            assert_eq!(address.ssl_mode(), mode, "{url}");
        }
    }

    #[test]
    fn libpqs_newer_options_are_honoured_or_refused() {
        let parse = |query: &str| Address::parse(&format!("postgres://u:p@h/d?{query}"), false);
        let methods =
            |list: &str| parse(&format!("require_auth={list}")).map(|it| it.login_methods.join(" ")).ok();
        assert_eq!(methods("scram-sha-256,md5").unwrap(), "md5 scram-sha-256");
        assert_eq!(methods("!none,!password,!md5").unwrap(), "scram-sha-256 gss sspi oauth");
        assert_eq!(methods("").unwrap(), LOGIN_METHODS.join(" "));
        assert_eq!([methods("md5,!none"), methods("!md5,none"), methods("scram")], [None, None, None]);
        assert_eq!(parse("sslcertmode=require").unwrap().ssl_mode(), SslMode::Require);
        assert!(parse("min_protocol_version=3.0&max_protocol_version=latest").is_ok());
        assert!(parse("min_protocol_version=3.2").is_err());
    }

    #[test]
    fn errors_do_not_quote_the_password() {
        for url in [
            "postgres://app:secret/x@db/shop",
            "postgres://app:12/secret@db/shop",
            "postgres://app:1#secret@db/shop",
            "postgres://app:1?secret@db/shop",
            "postgres://app@db/shop?passwd=secret",
            "postgres://app:secret@db,/shop",
            "postgres://app:secret@db/shop?sslrootcert=ca.pem",
            "mariadb://app:secret@db",
            "oracle://app:secret@db/shop",
            "http://pay/tx?token=secret",
        ] {
            let error = Address::parse(url, false).err().expect(url);
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
