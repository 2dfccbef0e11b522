//! The client's address as a trusted proxy reports it, by the rules of nginx's `set_real_ip_from`.

use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;

use crate::reader::Reader;
use crate::site::RANGES_MAX;
use crate::{InvalidRoute, values};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RealIp {
    proxies: Vec<IpNet>,
    header: HeaderName,
    is_recursive: bool,
}

impl RealIp {
    pub(crate) fn read(fields: &Reader<'_>) -> Result<Option<RealIp>, InvalidRoute> {
        let name =
            |text: &str| HeaderName::try_from(text).map_err(|_| format!("{text:?} is not a header name"));
        let real_ip = RealIp {
            proxies: fields.list("real_ip_from", RANGES_MAX, values::range)?,
            header: fields.get("real_ip_header", name)?,
            is_recursive: fields.is_on("real_ip_recursive")?,
        };
        Ok(Some(real_ip).filter(|real_ip| !real_ip.proxies.is_empty()))
    }

    /// The client of a request from `peer`. Only `X-Forwarded-For` may have several lines.
    pub fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines_max = if self.header == "x-forwarded-for" { usize::MAX } else { 1 };
        let lines: Vec<_> = headers.get_all(&self.header).iter().take(lines_max).collect();
        let hops = lines.iter().flat_map(|line| line.as_bytes().split(|byte| matches!(byte, b' ' | b',')));
        let mut client = peer;
        for hop in hops.rev().filter(|hop| !hop.is_empty()).map_while(address) {
            if !self.proxies.iter().any(|range| range.contains(&client)) {
                break;
            }
            client = hop;
            if !self.is_recursive {
                break;
            }
        }
        client
    }
}

/// Some proxies add the client's port.
fn address(hop: &[u8]) -> Option<IpAddr> {
    let hop = str::from_utf8(hop).ok()?;
    let with_port = || {
        let (host, port) = hop.rsplit_once(':')?;
        number::<u16>(port).filter(|port| *port > 0)?;
        match host.strip_prefix('[') {
            Some(rest) => rest.strip_suffix(']')?.parse::<Ipv6Addr>().ok().map(IpAddr::from),
            None => ipv4(host),
        }
    };
    ipv4(hop).or_else(|| hop.parse().ok()).or_else(with_port).map(|address| address.to_canonical())
}

/// nginx allows leading zeros, and reads an empty part as 0.
fn ipv4(text: &str) -> Option<IpAddr> {
    let octets: Vec<u8> = text.split('.').map(number).collect::<Option<_>>()?;
    <[u8; 4]>::try_from(octets).ok().map(IpAddr::from)
}

fn number<T: FromStr>(digits: &str) -> Option<T> {
    format!("0{digits}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_trusted_proxy_names_the_client() {
        for (peer, lines, is_recursive, expected) in [
            ("10.0.0.1", &["192.0.2.1"][..], false, "192.0.2.1"),
            ("192.0.2.9", &["10.0.0.2"], true, "192.0.2.9"),
            ("10.0.0.1", &["192.0.2.1, 10.0.0.2"], false, "10.0.0.2"),
            ("10.0.0.1", &["10.0.0.3, 192.0.2.1", "10.0.0.2"], true, "192.0.2.1"),
            ("10.0.0.1", &["192.0.2.1, unknown"], true, "10.0.0.1"),
            ("10.0.0.1", &["[2001:db8::1]:443"], false, "2001:db8::1"),
            ("10.0.0.1", &["192.000.002.001"], false, "192.0.2.1"),
            ("10.0.0.1", &["192..2.:80"], false, "192.0.2.0"),
            ("10.0.0.1", &["192.0.2.1:0"], false, "10.0.0.1"),
            ("10.0.0.1", &["[2001:db8::1%1]:80"], false, "10.0.0.1"),
            ("10.0.0.1", &[], false, "10.0.0.1"),
        ] {
            let header = HeaderName::from_static("x-forwarded-for");
            let headers = lines.iter().map(|line| (header.clone(), line.parse().unwrap())).collect();
            let real_ip = RealIp { proxies: vec!["10.0.0.0/8".parse().unwrap()], header, is_recursive };
            assert_eq!(real_ip.client(peer.parse().unwrap(), &headers).to_string(), expected, "{lines:?}");
        }
    }
}
