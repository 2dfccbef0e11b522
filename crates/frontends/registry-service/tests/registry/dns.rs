//! DNS over real sockets.

use std::net::SocketAddr;

use hickory_proto::op::{Edns, Message, Query, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use crate::fixture::{Api, start};

struct Resolver {
    udp: UdpSocket,
    tcp: SocketAddr,
}

impl Resolver {
    async fn start(api: &Api) -> Resolver {
        let bind = || async { UdpSocket::bind("127.0.0.1:0").await.expect("a port") };
        let (server, udp) = (bind().await, bind().await);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        udp.connect(server.local_addr().expect("an address")).await.expect("loopback");
        let tcp = listener.local_addr().expect("an address");
        tokio::spawn(registry_service::dns::serve(api.registry.clone(), server, listener));
        Resolver { udp, tcp }
    }

    async fn over_udp(&self, query: &[u8]) -> Message {
        self.udp.send(query).await.expect("loopback");
        let mut buffer = vec![0; 65535];
        let length = self.udp.recv(&mut buffer).await.expect("a response");
        Message::from_vec(&buffer[..length]).expect("a DNS message")
    }

    async fn over_tcp(&self, query: &[u8]) -> std::io::Result<Message> {
        let mut stream = TcpStream::connect(self.tcp).await?;
        stream.write_u16(query.len() as u16).await?;
        stream.write_all(query).await?;
        let mut buffer = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut buffer).await?;
        Ok(Message::from_vec(&buffer).expect("a DNS message"))
    }
}

fn query(name: &str, kind: RecordType, edns_bytes: Option<u16>) -> Vec<u8> {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    if let Some(bytes) = edns_bytes {
        let mut edns = Edns::new();
        edns.set_max_payload(bytes);
        message.set_edns(edns);
    }
    message.to_vec().expect("a query")
}

fn sorted(records: &[Record]) -> Vec<String> {
    let mut data: Vec<String> = records.iter().map(|record| record.data.to_string()).collect();
    data.sort();
    data
}

#[sim_test::test]
async fn names_resolve_to_the_instances_that_are_not_critical() {
    let (_cluster, api) = start().await;
    let weights = json!({ "Passing": 5, "Warning": 2 });
    for (id, address, status) in
        [("a", "127.0.0.2", "passing"), ("b", "::1", "warning"), ("c", "127.0.0.3", "critical")]
    {
        let check = json!({ "TTL": "1h", "Status": status });
        api.register(json!({ "Name": "web", "ID": id, "Address": address, "Port": 80, "Tags": [id], "Weights": weights, "Check": check })).await;
    }
    api.register(json!({ "Name": "db", "Address": "db.test", "Port": 5432 })).await;
    api.put("/v1/catalog/register", json!({ "Node": "Rack.1", "Address": "127.0.0.4" })).await;
    let resolver = Resolver::start(&api).await;

    let (v4, v6) =
        ("1 5 80 7f000002.addr.dc1.consul.", "1 2 80 00000000000000000000000000000001.addr.dc1.consul.");
    let (found, missing) = (ResponseCode::NoError, ResponseCode::NXDomain);
    for (name, kind, code, expected) in [
        ("WEB.service.consul", RecordType::A, found, &["127.0.0.2"][..]),
        ("web.service.dc1.consul", RecordType::AAAA, found, &["::1"]),
        ("_web._tcp.service.consul", RecordType::SRV, found, &[v6, v4]),
        ("_web._a.service.consul", RecordType::SRV, found, &[v4]),
        ("b.web.service.consul", RecordType::A, found, &[]),
        ("c.web.service.consul", RecordType::A, missing, &[]),
        ("web.service.dc2.consul", RecordType::A, missing, &[]),
        ("service.consul", RecordType::A, found, &[]),
        ("db.service.consul", RecordType::A, found, &["db.test."]),
        ("db.service.consul", RecordType::SRV, found, &["1 1 5432 db.test."]),
        ("rack.1.node.consul", RecordType::A, found, &["127.0.0.4"]),
        ("7f000002.addr.dc1.consul", RecordType::A, found, &["127.0.0.2"]),
        ("example.test", RecordType::A, ResponseCode::Refused, &[]),
    ] {
        let response = resolver.over_udp(&query(name, kind, None)).await;
        assert_eq!(response.metadata.response_code, code, "{name}");
        assert_eq!(sorted(&response.answers), expected, "{name}");
        assert_eq!(
            response.authorities.len(),
            usize::from(expected.is_empty() && code != ResponseCode::Refused),
            "{name}"
        );
    }
    let srv = resolver.over_udp(&query("web.service.consul", RecordType::SRV, None)).await;
    assert_eq!(sorted(&srv.additionals), ["127.0.0.2", "::1"]);
}

#[sim_test::test]
async fn a_response_fits_its_transport() {
    let (_cluster, api) = start().await;
    for number in 1..=80 {
        api.register(json!({ "Name": "web", "ID": format!("w{number}"), "Address": format!("127.0.1.{number}"), "Port": 80 })).await;
    }
    let resolver = Resolver::start(&api).await;
    let srv = |edns_bytes| query("web.service.consul", RecordType::SRV, edns_bytes);

    assert_eq!(resolver.over_udp(&srv(None)).await.answers.len(), 3);
    let with_edns = resolver.over_udp(&srv(Some(1232))).await;
    assert!(with_edns.answers.len() > 3 && with_edns.to_vec().unwrap().len() <= 1232);
    assert_eq!(resolver.over_tcp(&srv(None)).await.unwrap().answers.len(), 80);
    assert!(with_edns.metadata.truncation);
    assert_eq!(sorted(&resolver.over_udp(&srv(Some(1232))).await.answers), sorted(&with_edns.answers));
    for (bytes, addresses) in [(8192, 80), (4096, 0)] {
        let whole = resolver.over_udp(&srv(Some(bytes))).await;
        assert_eq!(
            (whole.answers.len(), whole.additionals.len(), whole.metadata.truncation),
            (80, addresses, false)
        );
    }
    assert_eq!(resolver.over_udp(&srv(None)[..20]).await.metadata.response_code, ResponseCode::FormErr);
}

#[sim_test::test]
async fn a_domain_of_ones_own_has_aliases_and_reverse_names() {
    let cluster = service_kit::testing::TestCluster::start().await;
    let api = Api::of_member_named(
        &cluster,
        registry_service::Names {
            datacenter: "east".into(),
            domain: "example.test".into(),
            ..Default::default()
        },
    );
    for (name, address) in [
        ("db", "127.0.0.2"),
        ("alias", "db.service.example.test"),
        ("loop", "loop.service.example.test"),
        ("url", "http://a/"),
    ] {
        api.register(json!({ "Name": name, "Address": address })).await;
    }
    let resolver = Resolver::start(&api).await;
    for (name, kind, expected) in [
        ("db.service.east.example.test", RecordType::SRV, &["1 1 0 7f000002.addr.east.example.test."][..]),
        ("alias.service.example.test", RecordType::A, &["127.0.0.2", "db.service.example.test."]),
        ("loop.service.example.test", RecordType::A, &["loop.service.example.test."; 4]),
        ("2.0.0.127.in-addr.arpa.", RecordType::PTR, &["db.service.east.example.test."]),
        ("url.service.example.test", RecordType::A, &[]),
        ("db.service.consul", RecordType::A, &[]),
    ] {
        assert_eq!(sorted(&resolver.over_udp(&query(name, kind, None)).await.answers), expected, "{name}");
    }
    assert_eq!(api.get("/v1/catalog/service/db?dc=east").await.body[0]["Datacenter"], "east");
}

#[cfg(target_os = "linux")]
#[sim_test::test(real)]
async fn a_wildcard_socket_answers_from_the_address_asked() {
    let (_cluster, api) = start().await;
    let server = UdpSocket::bind("0.0.0.0:0").await.unwrap();
    let asked = SocketAddr::from(([127, 0, 0, 2], server.local_addr().unwrap().port()));
    tokio::spawn(registry_service::dns::serve(
        api.registry,
        server,
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    ));
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.send_to(&query("consul", RecordType::SOA, None), asked).await.unwrap();
    assert_eq!(client.recv_from(&mut [0; 512]).await.unwrap().1, asked);
}
