//! Gives each upload a signed checksum. A bucket with Object Lock refuses an upload without one, and Amazon refuses one that is not signed.
//!
//! At Amazon the S3 client adds and signs a SHA-256 itself. Other stores may refuse that header, as Cloudflare R2 does for the parts of a
//! large file, while all of them take `Content-MD5`. The client has no setting for MD5, so [`SignedMd5`] adds it and signs again.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Method, Request, Uri};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::aws::{
    AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider,
    Checksum,
};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use sim_hooks::planted;
use tonic::async_trait;

use crate::error::Cause;
use crate::http_client::Connector;
use crate::s3;

/// An endpoint of Amazon's that is not recognised gets `Content-MD5`, which Amazon takes too.
const AMAZON_DOMAINS: [&str; 3] = [".amazonaws.com", ".amazonaws.com.cn", ".api.aws"];
/// What the S3 client signs for if no variable names a region.
const DEFAULT_REGION: &str = "us-east-1";

/// Stands between the S3 client and its [`Connector`].
#[derive(Clone, Debug)]
struct SignedMd5 {
    connector: Connector,
    credentials: AwsCredentialProvider,
    region: String,
}

/// Makes the S3 client. It sends no request.
pub(crate) fn client(settings: AmazonS3Builder, connector: Connector) -> object_store::Result<AmazonS3> {
    let settings = with_default_algorithm(settings).with_http_connector(connector.clone());
    let client = settings.clone().build()?;
    if settings.get_config_value(&AmazonS3ConfigKey::Checksum).is_some() {
        return Ok(client);
    }
    // Both signatures use one provider, so a role's key is fetched once, and that request gets no checksum.
    let credentials = client.credentials().clone();
    let region = settings.get_config_value(&AmazonS3ConfigKey::Region).unwrap_or(DEFAULT_REGION.to_owned());
    let signer = SignedMd5 { connector, credentials: credentials.clone(), region };
    settings.with_credentials(credentials).with_http_connector(signer).build()
}

/// `AWS_CHECKSUM_ALGORITHM` decides if it is set.
fn with_default_algorithm(settings: AmazonS3Builder) -> AmazonS3Builder {
    let is_amazon = s3::endpoint(&settings).is_none_or(|endpoint| {
        let host = endpoint.parse::<Uri>().ok().and_then(|uri| uri.host().map(str::to_ascii_lowercase));
        host.is_some_and(|host| AMAZON_DOMAINS.iter().any(|domain| host.ends_with(domain)))
    });
    if is_amazon && settings.get_config_value(&AmazonS3ConfigKey::Checksum).is_none() {
        return settings.with_checksum_algorithm(Checksum::SHA256);
    }
    settings
}

impl SignedMd5 {
    async fn add(&self, request: Request<Bytes>) -> Result<HttpRequest, Cause> {
        // The client signs nothing under `AWS_SKIP_SIGNATURE`, and then has no key.
        let key = match request.headers().contains_key(AUTHORIZATION) {
            true => Some(self.credentials.get_credential().await?),
            false => None,
        };
        let region = self.region.clone();
        // Hashing a part of several megabytes would hold up the runtime.
        let signed = supervisor::spawn_blocking(move || {
            let digest = BASE64_STANDARD.encode(Md5::digest(request.body()));
            let mut request: HttpRequest = request.map(Into::into);
            request.headers_mut().insert("content-md5", HeaderValue::try_from(digest)?);
            if let Some(key) = key {
                sign_again(&mut request, &key, &region)?;
            }
            Ok::<_, Cause>(request)
        });
        signed.await?
    }
}

fn sign_again(request: &mut HttpRequest, key: &AwsCredential, region: &str) -> object_store::Result<()> {
    planted!(ChecksumIsNotSigned => return Ok(()));
    // The key may have changed since the first signature, to one without a token.
    request.headers_mut().remove("x-amz-security-token");
    let signs_body = request.headers().get("x-amz-content-sha256").is_some_and(|it| it != "UNSIGNED-PAYLOAD");
    AwsAuthorizer::new(key, "s3", region).with_sign_payload(signs_body).try_authorize(request, None)
}

impl HttpConnector for SignedMd5 {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for SignedMd5 {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method() == Method::PUT {
            let (head, body) = request.into_parts();
            let whole = Request::from_parts(head, body.collect().await?.to_bytes());
            request =
                self.add(whole).await.map_err(|error| HttpError::new_boxed(HttpErrorKind::Unknown, error))?;
        }
        self.connector.call(request).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It looks only at settings, and builds no client.
    #[test]
    fn amazon_gets_the_clients_own_checksum_unless_a_variable_names_another() {
        let algorithm =
            |settings| with_default_algorithm(settings).get_config_value(&AmazonS3ConfigKey::Checksum);
        let at = |endpoint| AmazonS3Builder::new().with_endpoint(endpoint);
        for (settings, expected) in [
            (AmazonS3Builder::new(), Some("sha256")),
            (at("https://s3.eu-west-1.amazonaws.com"), Some("sha256")),
            (at("https://s3.cn-north-1.amazonaws.com.cn:443/"), Some("sha256")),
            (at("https://amazonaws.com.example"), None),
            (at("http://127.0.0.1:9000"), None),
            (at("http://127.0.0.1:9000").with_checksum_algorithm(Checksum::SHA256), Some("sha256")),
            (AmazonS3Builder::new().with_checksum_algorithm(Checksum::CRC64NVME), Some("crc64nvme")),
        ] {
            assert_eq!(algorithm(settings).as_deref(), expected);
        }
    }
}
