//! How commands and `--restore-from` reach S3: as members do, but to any address, and through the proxy that the variables name.

use service_kit::{AllowList, Outbound, Proxies};

use crate::error::Cause;
use crate::variables::variable;

/// The variables add to the settings in `base`.
pub(crate) fn of_commands(base: &tls::Options) -> Result<Outbound, Cause> {
    let is_on = |value: String| ["1", "true", "on", "yes", "y"].contains(&&*value.to_ascii_lowercase());
    let distrusts_system = variable("AWS_DISABLE_SYSTEM_CERTIFICATES").is_some_and(is_on);
    let tls = tls::Options {
        extra_ca_pem: variable("AWS_PROXY_CA_CERTIFICATE"),
        distrusts_system,
        also_trusts_system: !distrusts_system,
        skips_verification: variable("AWS_ALLOW_INVALID_CERTIFICATES").is_some_and(is_on),
        ..base.clone()
    };
    let proxies = match variable("AWS_PROXY_URL") {
        Some(url) => Some(Proxies::new(&url, &variable("AWS_PROXY_EXCLUDES").unwrap_or_default())?),
        None => Proxies::from_env().ok(),
    };
    Ok(Outbound::with_tls(AllowList::everything(), &tls)?.through(proxies))
}
