//! `--discovery-srv`: the founding members of a cluster, as DNS names them.

use super::members::Members;
use super::settings::Settings;
use super::url::{self, Url};
use client::srv::{self, Found};
use report::failure::Failure;

/// Writes what DNS says into `--initial-cluster`, if it is asked for. Returns whether it is.
///
/// # Errors
/// DNS does not know this member, or another flag says who the members are.
pub fn discover(settings: &mut Settings, own: &Members) -> Result<bool, Failure> {
    let domain = settings.text("discovery-srv").to_owned();
    if domain.is_empty() {
        return Ok(false);
    }
    let cite = settings.cite("discovery-srv");
    if !settings.text("initial-cluster").is_empty() {
        let both = format!("both {cite} and {} list the initial members", settings.cite("initial-cluster"));
        return Err(Failure::new(both).next("remove one of them"));
    }
    let suffix = settings.text("discovery-srv-name");
    let found = client::runtime()?.block_on(srv::find("etcd-server", suffix, &domain))?;
    let members = name_members(&found, own).map_err(|urls| {
        let what = format!("{cite}: DNS does not list this member's {}", url::join(&own.advertised));
        Failure::new(what).next(format_args!("--initial-advertise-peer-urls with one of: {urls}"))
    })?;
    settings.discovered("initial-cluster", members, &domain);
    Ok(true)
}

/// `NAME=URL` of everybody. Only one's own name matters: ids follow from the URLs, which is why they must be the very same at
/// all members. Fails with the URLs if none is this member's.
fn name_members(found: &[Found], member: &Members) -> Result<String, String> {
    let own: Vec<String> = member.advertised.iter().map(Url::to_string).collect();
    let urls: Vec<String> = found.iter().map(Found::url).collect();
    if !urls.iter().any(|url| own.contains(url)) {
        return Err(urls.join(", "));
    }
    let named = urls.iter().enumerate().map(|(index, url)| match own.contains(url) {
        true => format!("{}={url}", member.name),
        false => format!("{index}={url}"),
    });
    Ok(named.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(settings: &Settings) -> Members {
        Members::from_settings(settings, &[], false).unwrap()
    }

    #[test]
    fn a_member_finds_itself_by_what_it_advertises() {
        let flags = [("name", "two"), ("initial-advertise-peer-urls", "http://b.example.com:2380")];
        let own = member(&Settings::of(&flags, &[], "").unwrap());
        let at = |host: &str| Found { is_secure: false, host: host.to_owned(), port: 2380 };
        let members = name_members(&[at("a.example.com"), at("b.example.com")], &own);
        assert_eq!(members.unwrap(), "0=http://a.example.com:2380,two=http://b.example.com:2380");
        assert_eq!(name_members(&[at("c.example.com")], &own).unwrap_err(), "http://c.example.com:2380");
    }

    #[test]
    fn members_are_named_once() {
        let flags = [("discovery-srv", "example.com"), ("initial-cluster", "default=http://localhost:2380")];
        let mut settings = Settings::of(&flags, &[], "").unwrap();
        let own = member(&settings);
        let why = discover(&mut settings, &own).unwrap_err().to_string();
        assert!(why.contains("both --discovery-srv and --initial-cluster"), "{why}");
    }
}
