//! The connection to a certificate authority that speaks ACME (RFC 8555).

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full};
use instant_acme::{Account, BodyWrapper, BytesResponse, Error, HttpClient, NewAccount};
use service_kit::Outbound;
use types::sync::lock;

const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Where a gateway orders the certificates of routes with `acme`.
#[derive(Clone, Debug)]
pub struct Acme {
    /// The CA's directory. Giving it accepts the CA's terms of service.
    pub directory: Uri,
    /// The contact of a new account.
    pub email: Option<String>,
    /// What verifies the CA's server, if not the system's certificates.
    pub ca_file: Option<PathBuf>,
}

#[derive(Clone)]
pub(super) struct Authority {
    pub(super) directory: String,
    contact: Option<String>,
    outbound: Outbound,
    /// How long the CA has asked the running order to wait. That order sends no further request.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

impl Authority {
    pub(super) fn new(acme: Acme, outbound: &Outbound) -> Result<Authority, tls::TlsError> {
        let tls = tls::Options { trusted_ca_file: acme.ca_file, ..tls::Options::default() };
        Ok(Authority {
            directory: acme.directory.to_string(),
            contact: acme.email.map(|email| format!("mailto:{email}")),
            outbound: Outbound::with_tls(outbound.allowed().clone(), &tls)?.through(outbound.proxies()),
            retry_after: Arc::default(),
        })
    }

    /// Ends an order, and returns how long the CA has asked to wait before the next.
    pub(super) fn take_retry_after(&self) -> Option<Duration> {
        lock(&self.retry_after).take()
    }

    /// Returns the new account's credentials too.
    pub(super) async fn register(&self) -> Result<(Account, String), Error> {
        let contact = self.contact.as_deref();
        let new = NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let (account, credentials) = Account::builder_with_http(Box::new(self.clone()))
            .create(&new, self.directory.clone(), None)
            .await?;
        Ok((account, serde_json::to_string(&credentials)?))
    }

    pub(super) async fn log_in(&self, credentials: &str) -> Result<Account, Error> {
        Account::builder_with_http(Box::new(self.clone()))
            .from_credentials(serde_json::from_str(credentials)?)
            .await
    }
}

impl HttpClient for Authority {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let Authority { outbound, retry_after, .. } = self.clone();
        Box::pin(async move {
            if lock(&retry_after).is_some() {
                return Err(Error::Other("the CA has asked to wait".into()));
            }
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = outbound.http(Request::from_parts(head, body.to_bytes()), CALL_TIMEOUT).await;
            let response = response.map_err(|error| Error::Other(error.into()))?;
            if matches!(response.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
                *lock(&retry_after) = service_kit::retry_after(response.headers());
            }
            Ok(response.map(Full::new).into())
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;

    #[tokio::test]
    async fn a_ca_that_asks_to_wait_gets_no_further_request() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let directory = format!("http://{}/", listener.local_addr().unwrap()).parse().unwrap();
        let outbound = Outbound::new("127.0.0.1".parse().unwrap());
        let authority = Authority::new(Acme { directory, email: None, ca_file: None }, &outbound).unwrap();
        let refuse = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            while stream.read_line(&mut String::new()).await.unwrap() > "\r\n".len() {}
            stream
                .write_all(b"HTTP/1.1 429 X\r\nretry-after: 3600\r\ncontent-length: 0\r\n\r\n")
                .await
                .unwrap();
        };
        assert!(tokio::join!(authority.register(), refuse).0.is_err());
        assert!(authority.register().await.err().unwrap().to_string().contains("asked to wait"));
        assert_eq!(authority.take_retry_after(), Some(Duration::from_secs(3600)));
        assert_eq!(authority.take_retry_after(), None);
    }
}
