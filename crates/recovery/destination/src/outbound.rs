//! How S3 is reached. Commands and `--restore-from` connect as members do, but to any address, and through the proxy that the variables name.

use report::output;
use service_kit::{AllowList, Outbound, Proxies};

use crate::error::Cause;
use crate::variables::variable;

pub(crate) fn of_members(base: &Outbound) -> Outbound {
    base.also_trusting_system(ca_bundle())
}

/// The variables add to the settings in `base`.
pub(crate) fn of_commands(base: &tls::Options) -> Result<Outbound, Cause> {
    let is_on = |value: String| ["1", "true", "on", "yes", "y"].contains(&&*value.to_ascii_lowercase());
    let distrusts_system = variable("AWS_DISABLE_SYSTEM_CERTIFICATES").is_some_and(is_on);
    let extra_cas = variable("AWS_PROXY_CA_CERTIFICATE").into_iter().chain(ca_bundle());
    let tls = tls::Options {
        extra_ca_pem: extra_cas.reduce(|first, second| format!("{first}\n{second}")),
        distrusts_system,
        also_trusts_system: !distrusts_system,
        skips_verification: variable("AWS_ALLOW_INVALID_CERTIFICATES").is_some_and(is_on),
        ..base.clone()
    };
    let proxies = match variable("AWS_PROXY_URL") {
        Some(url) => Some(Proxies::new(&url, &variable("AWS_PROXY_EXCLUDES").unwrap_or_default())?),
        None => {
            Proxies::warnings().iter().for_each(output::warning);
            Proxies::from_env().ok()
        }
    };
    Ok(Outbound::with_tls(AllowList::everything(), &tls)?.through(proxies))
}

/// An unusable file is no error: the variable may be meant for another program, and less is trusted without it.
fn ca_bundle() -> Option<String> {
    let path = variable("AWS_CA_BUNDLE")?;
    match std::fs::read_to_string(&path) {
        Ok(pem) if pem.contains("-----BEGIN CERTIFICATE-----") => return Some(pem),
        Ok(_) => output::warning(format_args!("AWS_CA_BUNDLE is ignored: {path} has no certificate")),
        Err(error) => output::warning(format_args!("AWS_CA_BUNDLE is ignored: cannot read {path}: {error}")),
    }
    None
}
