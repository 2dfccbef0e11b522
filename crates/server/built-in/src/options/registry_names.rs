//! `--datacenter` and `--dns-domain`.

use config::settings::Settings;
use registry_service::Names;
use report::failure::Failure;

/// Leaves room in a DNS name for the datacenter and an IPv6 address.
const DOMAIN_BYTES_MAX: usize = 128;

pub fn from_settings(settings: &Settings) -> Result<Names, Failure> {
    let datacenter = settings.text("datacenter").to_ascii_lowercase();
    if !is_label(&datacenter) || ["service", "node", "addr"].contains(&datacenter.as_str()) {
        return Err(settings.invalid(
            "datacenter",
            "expected up to 63 letters, digits, - and _, other than service, node and addr",
            "eu-west",
        ));
    }
    let domain = settings.text("dns-domain").trim_matches('.').to_ascii_lowercase();
    if domain.len() > DOMAIN_BYTES_MAX || !domain.split('.').all(is_label) {
        return Err(settings.invalid(
            "dns-domain",
            format_args!("expected a domain name of up to {DOMAIN_BYTES_MAX} characters"),
            "example.internal",
        ));
    }
    Ok(Names { datacenter, domain, ..Names::default() })
}

fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}
