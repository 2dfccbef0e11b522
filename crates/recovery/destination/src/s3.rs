//! Makes the S3 client's settings from the `AWS_` variables, and checks them.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::{ClientConfigKey, RetryConfig};
use service_kit::Outbound;

use crate::credentials::Credentials;
use crate::variables::variables;
use crate::{DestinationError, Result};

/// No further attempt at a request begins after this long.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Also returns the credentials, unless the library has its own.
pub(crate) fn settings(bucket: &str, outbound: &Outbound) -> Result<(AmazonS3Builder, Option<Credentials>)> {
    // Files are deleted one at a time, and not every store has `DeleteObjects`.
    let settings = from_variables()?.with_bucket_name(bucket).with_disable_bulk_delete(true);
    checked(settings, Credentials::from_env(outbound))
}

/// The address of the store. `None` is Amazon's for the region.
pub(crate) fn endpoint(settings: &AmazonS3Builder) -> Option<String> {
    let keys = [AmazonS3ConfigKey::S3Endpoint, AmazonS3ConfigKey::Endpoint];
    keys.iter().filter_map(|key| settings.get_config_value(key)).find(|endpoint| !endpoint.is_empty())
}

fn from_variables() -> Result<AmazonS3Builder> {
    use AmazonS3ConfigKey as Key;
    let mut settings = AmazonS3Builder::new();
    for (name, value) in variables() {
        let Ok(key) = name.to_ascii_lowercase().parse::<Key>() else { continue };
        // The library panics on a value that cannot be in a header.
        let is_in_header = matches!(key, Key::AccessKeyId | Key::Token | Key::Region | Key::DefaultRegion);
        if is_in_header && http::HeaderValue::from_str(&value).is_err() {
            return Err(DestinationError::MalformedVariable { name });
        }
        settings = settings.with_config(key, value);
    }
    Ok(settings)
}

/// Without credentials, the library would ask the cloud's metadata address for some. That must be the operator's choice.
fn checked(
    settings: AmazonS3Builder,
    fallback: Credentials,
) -> Result<(AmazonS3Builder, Option<Credentials>)> {
    use AmazonS3ConfigKey as Key;
    let sources: [&[Key]; 5] = [
        &[Key::AccessKeyId, Key::SecretAccessKey],
        &[Key::WebIdentityTokenFile, Key::RoleArn],
        &[Key::ContainerCredentialsRelativeUri],
        &[Key::ContainerCredentialsFullUri, Key::ContainerAuthorizationTokenFile],
        &[Key::MetadataEndpoint],
    ];
    let value = |key: &Key| settings.get_config_value(key).unwrap_or_default();
    let has_source = sources.iter().any(|keys| keys.iter().all(|key| !value(key).is_empty()));
    let credentials = (!has_source).then_some(fallback);
    // The library panics on an address that is no URI.
    let endpoint = endpoint(&settings).unwrap_or_else(|| format!("https://s3{}", value(&Key::Region)));
    let uri = format!("{endpoint}/{}", value(&Key::Bucket)).parse::<http::Uri>().ok();
    let Some(scheme @ ("http" | "https")) = uri.as_ref().and_then(http::Uri::scheme_str) else {
        return Err(DestinationError::MalformedEndpoint);
    };
    let settings = match &credentials {
        Some(credentials) => settings.with_credentials(Arc::new(credentials.clone())),
        None => settings,
    };
    let retry = RetryConfig { retry_timeout: RETRY_TIMEOUT, ..RetryConfig::default() };
    let settings = settings
        .with_config(Key::Client(ClientConfigKey::AllowHttp), (scheme == "http").to_string())
        .with_retry(retry);
    Ok((settings, credentials))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It looks only at settings, and builds no client.
    #[test]
    fn settings_need_credentials_and_a_url() {
        let checked = |settings| checked(settings, Credentials::Missing);
        let at = |endpoint| {
            AmazonS3Builder::new().with_bucket_name("b").with_endpoint(endpoint).with_access_key_id("id")
        };
        assert!(matches!(checked(at("http://127.0.0.1:1")), Ok((_, Some(Credentials::Missing)))));
        assert!(checked(at("127.0.0.1:1").with_secret_access_key("secret")).is_err());
        assert!(matches!(checked(at("http://127.0.0.1:1").with_secret_access_key("secret")), Ok((_, None))));
    }
}
