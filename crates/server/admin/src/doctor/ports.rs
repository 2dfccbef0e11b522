//! Tries every port that the members advertise. A member cannot see a firewall in front of it, or a wrong `--advertise`.

mod exposure;
mod greeting;

use std::net::IpAddr;
use std::time::Duration;

use api_types::member_status::AdvertisedPort;
use futures_util::future::join_all;
use sim_hooks::planted;

use super::facts::{Facts, Finding, Member, State};

const ABOUT: &str = "ports";

/// The key of the ports that cannot be reached.
pub const PORTS_UNREACHED: &str = "ports unreached";

/// Long enough for TCP to repeat a lost attempt twice.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Stands for the name of a member's further client URLs. No name in `--listen` has a space.
const OTHER_CLIENT: &str = "other client";

/// The same for its peer URLs.
const PEER: &str = "member to member";

/// One attempt to connect.
#[derive(Clone, Debug)]
pub struct TriedPort {
    port: AdvertisedPort,
    outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Outcome {
    Answered,
    /// No request could be tried.
    Connected,
    /// It accepts connections, and does not answer in its protocol.
    Unanswered(String),
    Failed(String),
    /// Its address is that of the member's loopback, and the member may be on another machine.
    NotTried,
}

/// Adds the outcomes to the state of each member that answers.
pub async fn try_all(members: &mut [Member]) {
    planted!(PortsAreNotTried => return);
    let tries: Vec<_> = members.iter_mut().flat_map(|member| &mut member.state).map(try_member).collect();
    join_all(tries).await;
}

async fn try_member(state: &mut State) {
    let Some(mut ports) = state.told.advertised_ports.clone() else { return };
    for (name, urls) in [(OTHER_CLIENT, &state.other_urls), (PEER, &state.peer_urls)] {
        let addresses = urls.iter().flat_map(|url| client::authority(url)).filter(|it| !client::is_unix(it));
        let port =
            |address| AdvertisedPort { name: name.to_owned(), address, serves: String::new(), is_tls: false };
        ports.extend(addresses.map(port));
    }
    let is_here = client::authority(&state.url).is_ok_and(|it| client::is_unix(&it) || is_loopback(&it));
    let tries: Vec<_> = ports.into_iter().map(|port| try_port(port, is_here)).collect();
    state.ports = Some(join_all(tries).await);
}

async fn try_port(port: AdvertisedPort, is_member_here: bool) -> TriedPort {
    if is_loopback(&port.address) && !is_member_here {
        return TriedPort { port, outcome: Outcome::NotTried };
    }
    let outcome = match tokio::time::timeout(TIMEOUT, dial::connect(&port.address)).await {
        Ok(Ok(mut stream)) => {
            match tokio::time::timeout(TIMEOUT, greeting::exchange(&mut stream, &port)).await {
                Ok(Ok(true)) => Outcome::Answered,
                Ok(Ok(false)) => Outcome::Connected,
                Ok(Err(error)) => Outcome::Unanswered(error.to_string()),
                Err(_) => Outcome::Unanswered(format!("no answer within {TIMEOUT:?}")),
            }
        }
        Ok(Err(error)) => Outcome::Failed(error.to_string()),
        Err(_) => Outcome::Failed(format!("no answer within {TIMEOUT:?}")),
    };
    TriedPort { port, outcome }
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

fn is_loopback(address: &str) -> bool {
    let host = host(address);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback() || ip.is_unspecified())
}

pub fn findings(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut untried = Vec::new();
    let mut answered = 0;
    let mut connected = 0;
    let mut closed_peers = Vec::new();
    for (member, state) in facts.answering() {
        if state.ports.is_none() && state.told.advertised_ports.as_ref().is_none_or(|it| !it.is_empty()) {
            untried.push(member.name.clone());
        }
        // Only the ports of keyspaces can serve nothing, and their names have no dot.
        let unused = state
            .told
            .advertised_ports
            .iter()
            .flatten()
            .filter(|it| it.serves.is_empty() && !it.name.contains('.'));
        findings.extend(
            unused
                .filter(|it| facts.has_quorum && it.name != keyspaces::DEFAULT)
                .map(|port| without_keyspace(member, port)),
        );
        for TriedPort { port, outcome } in state.ports.iter().flatten() {
            match outcome {
                Outcome::Connected => connected += 1,
                Outcome::Answered => answered += 1,
                Outcome::Unanswered(why) => {
                    let is_leaderless =
                        state.told.groups.iter().any(|it| it.keyspace == port.name && !it.has_leader);
                    findings.push(unanswered(member, port, why, facts.has_quorum && !is_leaderless));
                }
                Outcome::Failed(why) if port.name == PEER => {
                    closed_peers.push(format!("{} at {} ({why})", member.name, port.address))
                }
                Outcome::NotTried if port.name == PEER => {
                    untried.push(format!("peer on the loopback of {}", member.name))
                }
                Outcome::Failed(why) => findings.push(unreached(member, port, why)),
                Outcome::NotTried => {
                    untried.push(format!("{} on the loopback of {}", port.name, member.name))
                }
            }
        }
    }
    if !untried.is_empty() {
        let next =
            "althing doctor tries the ports that members list, unless they are on another machine's loopback";
        findings.push(Finding::unknown(ABOUT, format_args!("not tried: {}", untried.join(", ")), next));
    }
    if findings.is_empty() && answered + connected > 0 {
        let what = format!("reached from here: {answered} by a request, {connected} by a connection");
        findings.push(Finding::fine(ABOUT, what));
    }
    // The manual advises closing this port to all but the members.
    if !closed_peers.is_empty() {
        let what = format!("cannot reach the peer port of {}", closed_peers.join(", "));
        let next = "only members need it: on a member's machine, check firewalls and the peer URL";
        findings.push(Finding::unknown(ABOUT, what, next));
    }
    findings.extend(exposure::findings(facts));
    findings
}

fn without_keyspace(member: &Member, AdvertisedPort { name, .. }: &AdvertisedPort) -> Finding {
    let what = format!("{} has a port for the keyspace {name}, which does not exist", member.name);
    Finding::risk(ABOUT, what, "create or restore the keyspace, or correct --listen")
        .merged_as(format_args!("no keyspace {name}"))
}

fn unanswered(member: &Member, port: &AdvertisedPort, why: &str, has_quorum: bool) -> Finding {
    let AdvertisedPort { name, address, .. } = port;
    let what = format!(
        "the {name} port of {} at {address} accepts connections, but does not serve them: {why}",
        member.name
    );
    // A port that is relayed to other members may have to wait for them.
    match has_quorum {
        true => Finding::wrong(ABOUT, what, "check the advertised address, and any proxy in front of it")
            .concerning_member(member),
        false => Finding::unknown(ABOUT, what, "try again when there is a quorum"),
    }
}

fn unreached(member: &Member, AdvertisedPort { name, address, .. }: &AdvertisedPort, why: &str) -> Finding {
    let what = format!("cannot reach the {name} port of {} at {address}: {why}", member.name);
    let next = "check firewalls and the advertised address; if this machine is not meant to reach it, use --skip-ports";
    let finding = match name.as_str() {
        // Clients try each of a member's URLs, which are often for different networks.
        OTHER_CLIENT => Finding::risk(ABOUT, what, next),
        _ => Finding::wrong(ABOUT, what, next).critical().merged_as(PORTS_UNREACHED),
    };
    finding.concerning_member(member)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::doctor::facts::testing::{change, healthy};

    async fn finding(url: &str, address: &str) -> String {
        let mut facts = healthy();
        facts.members.as_mut().unwrap().truncate(1);
        change(&mut facts, 1, |state| {
            state.url = url.to_owned();
            state.told.advertised_ports = Some(vec![AdvertisedPort {
                name: "redis".to_owned(),
                address: address.to_owned(),
                serves: "redis".to_owned(),
                is_tls: false,
            }]);
        });
        assert_eq!(findings(&facts)[0].what, "not tried: n1");
        try_all(facts.members.as_mut().unwrap()).await;
        let [only] = &findings(&facts)[..] else { panic!("{:?}", findings(&facts)) };
        format!("{}: {}", only.verdict.word(), only.what)
    }

    #[tokio::test]
    async fn a_port_is_fine_only_if_it_was_tried_and_answers() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        assert!(
            finding("http://[::1]:2379", &address)
                .await
                .starts_with("wrong: cannot reach the redis port of n1")
        );
        let listener = socket.listen(1).unwrap();
        for (answer, verdict, end) in [
            ("+OK\r\n", "ok", "1 by a request, 0 by a connection"),
            ("HTTP/1.1 400", "wrong", "another protocol answers, with \"HTTP\""),
            ("", "wrong", "it closes them without an answer"),
        ] {
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_exact(&mut [0; 6]).await.unwrap();
                stream.write_all(answer.as_bytes()).await.unwrap();
            };
            let (found, ()) = tokio::join!(finding("http://localhost:2379", &address), serve);
            assert!(found.starts_with(verdict) && found.ends_with(end), "{found}");
        }
        assert_eq!(
            finding("http://db1:2379", &address).await,
            "unknown: not tried: redis on the loopback of n1"
        );
    }
}
