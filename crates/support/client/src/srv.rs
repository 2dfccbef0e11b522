//! SRV records: DNS says where a service is, so that nobody has to be told when it moves.
//!
//! ```text
//!   _etcd-server-ssl._tcp.example.com ──▶ https://a.example.com:2380, https://b.example.com:2380, …
//!   _etcd-server._tcp.example.com     ──▶ http://…
//! ```

use std::time::Duration;

use futures_util::future::BoxFuture;
use hickory_resolver::TokioResolver;
use hickory_resolver::net::NetError;
use hickory_resolver::proto::rr::RData;
use types::ColdSort;

use report::failure::Failure;

/// How long DNS may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Where somebody offers the service, as a URL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Found {
    /// Whether the record says that they speak TLS.
    pub is_secure: bool,
    /// Without the dot at its end.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Found {
    /// `http://HOST:PORT` or `https://HOST:PORT`.
    pub fn url(&self) -> String {
        format!("http{}://{}:{}", if self.is_secure { "s" } else { "" }, self.host, self.port)
    }
}

/// Asks DNS for `service` in `domain`, with and without TLS. A `suffix` tells several clusters of a domain apart.
///
/// # Errors
/// There are no such records, or DNS does not answer.
pub fn find<'a>(
    service: &'a str,
    suffix: &'a str,
    domain: &'a str,
) -> BoxFuture<'a, Result<Vec<Found>, Failure>> {
    Box::pin(async move {
        let resolver = TokioResolver::builder_tokio().and_then(|builder| builder.build());
        match resolver {
            Ok(resolver) => find_with(&resolver, service, suffix, domain).await,
            Err(error) => Err(Failure::new(format_args!("cannot set up the DNS resolver: {error}"))),
        }
    })
}

async fn find_with(
    resolver: &TokioResolver,
    service: &str,
    suffix: &str,
    domain: &str,
) -> Result<Vec<Found>, Failure> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let mut found = Vec::new();
    let mut names = Vec::new();
    for (is_secure, ssl) in [(true, "-ssl"), (false, "")] {
        let name = format!("_{service}{ssl}{suffix}._tcp.{}.", domain.trim_end_matches('.'));
        match tokio::time::timeout(TIMEOUT, records(resolver, &name)).await {
            Ok(Ok(records)) => {
                found.extend(records.into_iter().map(|(host, port)| Found { is_secure, host, port }));
            }
            Ok(Err(error)) => return Err(Failure::new(format_args!("cannot look up {name}: {error}"))),
            Err(_) => return Err(Failure::new(format_args!("DNS does not answer for {name}"))),
        }
        names.push(name);
    }
    if found.is_empty() {
        let what = format!("DNS has no SRV record {}", names.join(" and no "));
        return Err(Failure::new(what).next(format_args!("dig +short SRV {}", names[0])));
    }
    found.cold_sort();
    Ok(found)
}

/// The hosts and ports of one name; none if there is no such name.
async fn records(resolver: &TokioResolver, name: &str) -> Result<Vec<(String, u16)>, NetError> {
    let answers = match resolver.srv_lookup(name).await {
        Ok(lookup) => lookup,
        Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    let records = answers.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(srv) => Some((srv.target.to_utf8().trim_end_matches('.').to_owned(), srv.port)),
        _ => None,
    });
    Ok(records.collect())
}

#[cfg(test)]
pub mod testing {
    //! A DNS server that knows what a test tells it.

    use std::net::{IpAddr, Ipv4Addr};

    use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolverConfig};
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::op::{Message, OpCode, ResponseCode};
    use hickory_resolver::proto::rr::rdata::SRV;
    use hickory_resolver::proto::rr::{Name, Record};
    use tokio::net::UdpSocket;

    use super::*;

    /// A resolver that asks a server with these records: name, host and port.
    pub async fn resolver(records: &'static [(&'static str, &'static str, u16)]) -> TokioResolver {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let mut connection = ConnectionConfig::udp();
        connection.port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((len, client)) = socket.recv_from(&mut buffer).await {
                let asked = Message::from_vec(&buffer[..len]).unwrap();
                let mut answer = Message::response(asked.metadata.id, OpCode::Query);
                let name = asked.queries[0].name().clone();
                let matching = records.iter().filter(|record| name.to_utf8() == record.0);
                answer.add_answers(matching.map(|(_, host, port)| {
                    let srv = SRV::new(0, 0, *port, Name::from_utf8(host).unwrap());
                    Record::from_rdata(name.clone(), 60, RData::SRV(srv))
                }));
                if answer.answers.is_empty() {
                    answer.metadata.response_code = ResponseCode::NXDomain;
                }
                answer.add_queries(asked.queries);
                socket.send_to(&answer.to_vec().unwrap(), client).await.unwrap();
            }
        });
        let server = NameServerConfig::new(IpAddr::V4(Ipv4Addr::LOCALHOST), true, vec![connection]);
        let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
        TokioResolver::builder_with_config(config, TokioRuntimeProvider::default()).build().unwrap()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[sim_test::test]
    async fn records_become_urls_those_with_tls_too() {
        let resolver = testing::resolver(&[
            ("_etcd-server._tcp.example.com.", "a.example.com.", 2380),
            ("_etcd-server._tcp.example.com.", "b.example.com.", 2381),
            ("_etcd-server-ssl-blue._tcp.example.com.", "c.example.com.", 2380),
        ])
        .await;
        let find = async |suffix, domain| {
            let found = find_with(&resolver, "etcd-server", suffix, domain).await;
            found.map(|found| found.iter().map(Found::url).collect::<Vec<_>>()).map_err(|why| why.to_string())
        };
        let plain = ["http://a.example.com:2380", "http://b.example.com:2381"].map(str::to_owned);
        assert_eq!(find("", "example.com").await.unwrap(), plain);
        assert_eq!(find("blue", "example.com.").await.unwrap(), ["https://c.example.com:2380"]);
        let nothing = find("", "example.org").await.unwrap_err();
        assert!(nothing.contains("no SRV record _etcd-server-ssl._tcp.example.org."), "{nothing}");
    }
}
