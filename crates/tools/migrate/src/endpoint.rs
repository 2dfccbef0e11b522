//! Where a running source is, and connections to it.

use std::net::IpAddr;
use std::sync::Arc;
use std::{fmt, io};

use backup_files::file::SILENCE_MAX;
use bytes::Bytes;
use client::Credentials;
use futures_util::future::BoxFuture;
use http::{Request, Response, header};
use http_body_util::Full;
use hyper::body::Incoming;
use percent_encoding::percent_decode_str;
use report::failure::Failure;
use secret::Secret;
use serving::Stream;
use serving::http::Http1Client;
use tls::Tls;
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use types::with_sources;
use url::Url;

/// Nothing, a password, or a user and a password.
pub type Login = Vec<Secret<Vec<u8>>>;

/// A server of another system. It prints as `HOST:PORT`, without its login.
#[derive(Clone)]
pub struct Endpoint {
    /// A name, or an address without brackets.
    pub host: String,
    /// Its TCP port.
    pub port: u16,
    /// That of its URL, or else that of `--source-user`.
    pub login: Login,
    tls: Option<TlsConnector>,
    /// The host that the user named. It stays when `host` becomes that of another node.
    named_host: String,
}

impl Endpoint {
    /// With `is_secure`, connections use the certificates of `credentials`, or else the system's.
    ///
    /// # Errors
    /// The system's certificates cannot be read.
    pub fn new(
        host: &str,
        port: u16,
        is_secure: bool,
        credentials: &Credentials,
    ) -> Result<Endpoint, Failure> {
        let config = match &credentials.tls {
            _ if !is_secure => None,
            Some(tls) => Some(tls.latest()),
            None => Some(Tls::dialing(tls::Options::default()).map_err(Failure::new)?.latest()),
        };
        let tls = config.map(|config| {
            let mut config = ClientConfig::clone(&config);
            config.alpn_protocols.clear();
            Arc::new(config).into()
        });
        let host = host.trim_matches(['[', ']']).to_owned();
        Ok(Endpoint { named_host: host.clone(), host, port, login: Vec::new(), tls })
    }

    /// Reads `SCHEME://[[USER]:PASSWORD@]HOST[:PORT]`. Any scheme but `plain_scheme` means TLS. A URL without a login takes the user of
    /// `credentials`, whose name may be empty.
    ///
    /// # Errors
    /// The URL has another form. No message repeats it, since it may hold a password.
    pub fn of_url(
        text: &str,
        plain_scheme: &str,
        default_port: u16,
        credentials: &Credentials,
    ) -> Result<Endpoint, Failure> {
        let malformed = |why: &str| {
            Failure::new(why).next(format_args!("{plain_scheme}://[[USER]:PASSWORD@]HOST[:PORT], with special characters percent-encoded, such as %2F for / and %23 for #"))
        };
        let url = Url::parse(text).map_err(|error| malformed(&format!("the URL is malformed: {error}")))?;
        if !matches!(url.path(), "" | "/" | "/0") || url.query().is_some() || url.fragment().is_some() {
            return Err(malformed("the URL has a path or options, but all databases and keys are read"));
        }
        let host = url.host_str().ok_or_else(|| malformed("the URL has no host"))?;
        let parts = [url.username(), url.password().unwrap_or_default()];
        let parts: [Vec<u8>; 2] = match &credentials.user {
            Some((name, password)) if parts == ["", ""] => [name.clone().into(), password.clone().into()],
            _ => parts.map(|part| percent_decode_str(part).collect()),
        };
        Ok(Endpoint {
            login: parts.into_iter().filter(|part| !part.is_empty()).map(Secret::new).collect(),
            ..Endpoint::new(
                host,
                url.port().unwrap_or(default_port),
                url.scheme() != plain_scheme,
                credentials,
            )?
        })
    }

    /// Whether its connections use TLS.
    pub fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    /// Connects, and sends nothing but the handshake of TLS. A node that is known only by its address may have a certificate for the
    /// host that the user named, as those of Azure's clusters do.
    ///
    /// # Errors
    /// It cannot be reached, or TLS fails.
    pub fn connect(&self) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let is_address = |host: &str| host.parse::<IpAddr>().is_ok();
            if self.is_secure() && is_address(&self.host) && !is_address(&self.named_host) {
                match self.connect_as(&self.named_host).await {
                    // That is the kind of a refused certificate.
                    Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
                    result => return result,
                }
            }
            self.connect_as(&self.host).await
        })
    }

    /// With TLS, the certificate must be for `name`.
    async fn connect_as(&self, name: &str) -> io::Result<Box<dyn Stream>> {
        let stream = timeout(SILENCE_MAX, dial::connect(&self.to_string())).await??;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        match timeout(SILENCE_MAX, tls.connect(name, stream)).await? {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => {
                let why = tls::explain(&error).unwrap_or_else(|| with_sources(&error));
                Err(io::Error::new(error.kind(), format!("TLS failed: {why}")))
            }
        }
    }

    /// Sends a `GET` over HTTP/1.1, on a connection of its own.
    ///
    /// # Errors
    /// As for [`connect`](Endpoint::connect), or no response comes.
    pub fn get<'a>(
        &'a self,
        path: &'a str,
        headers: &'a [(&'a str, &'a str)],
    ) -> BoxFuture<'a, io::Result<Response<Incoming>>> {
        Box::pin(async move {
            let mut request = Request::get(path).header(header::HOST, self.to_string());
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            let request = request.body(Full::new(Bytes::new())).map_err(io::Error::other)?;
            let handshake = Http1Client::handshake(self.connect().await?);
            let Http1Client { mut sender, connection } = handshake.await.map_err(io::Error::other)?;
            serving::spawn(connection);
            timeout(SILENCE_MAX, sender.send_request(request)).await?.map_err(io::Error::other)
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_server_and_a_login() {
        let endpoint = parse("rediss://ann:p%40ss@[::1]:7000/0").unwrap();
        assert_eq!(endpoint.to_string(), "[::1]:7000");
        assert_eq!(login(&endpoint), "ann p@ss");
        assert!(endpoint.is_secure());
        let endpoint = parse("redis://:pw@localhost").unwrap();
        assert_eq!(endpoint.to_string(), "localhost:6379");
        assert_eq!(login(&endpoint), "pw");
        assert!(!endpoint.is_secure());
    }

    #[test]
    fn a_refusal_repeats_no_part_of_the_url() {
        for url in
            ["redis://a/7", "redis://ann:7/x@a", "redis://ann:7#x@a", "redis://ann:7?x@a", "redis://:7x/@a"]
        {
            assert!(!parse(url).unwrap_err().to_string().contains('7'), "{url}");
        }
    }

    #[test]
    fn a_url_without_a_login_takes_the_given_user_as_it_is_written() {
        for (url, name, expected) in [
            ("redis://a", "ann", "ann p%40/#"),
            ("redis://a", "", "p%40/#"),
            ("redis://:own@a", "ann", "own"),
        ] {
            let user = Some((name.to_owned(), "p%40/#".to_owned()));
            let credentials = Credentials { user, ..Credentials::default() };
            assert_eq!(login(&Endpoint::of_url(url, "redis", 6379, &credentials).unwrap()), expected);
        }
    }

    fn login(endpoint: &Endpoint) -> String {
        Vec::from_iter(endpoint.login.iter().map(|part| String::from_utf8_lossy(part.expose()))).join(" ")
    }

    fn parse(url: &str) -> Result<Endpoint, Failure> {
        Endpoint::of_url(url, "redis", 6379, &Credentials::default())
    }
}
