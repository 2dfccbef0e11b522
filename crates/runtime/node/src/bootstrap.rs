//! Key exchange between the initial members of a BFT cluster, before consensus starts.
//!
//! ```text
//!   each initial member ──who are the members?──▶ each other      answer: the members, with the keys known so far
//!   done when all answers agree ──▶ the keys become the first entry of the log
//! ```
//!
//! This is trust on first use: bootstrap a cluster on a network that you control. Requiring all answers to agree stops a member
//! from showing different keys to different peers.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use consensus::{Keys, Membership};
use transport::{
    HELLO_LEN, Hello, JoinResponse, Listening, MemberContext, PeerStream, PeerTls, Purpose, Verdict,
    answer_frame, key_of,
};
use types::sync::lock;
use types::{NodeId, Wire};

use crate::config::Config;
use crate::errors::StartError;
use crate::identify::Identified;
use crate::join;
use crate::member_file::MemberIdentity;
use crate::member_key;

/// How long to wait for all initial members to start.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two rounds of requests.
const PAUSE: Duration = Duration::from_millis(100);
/// How often the listeners are polled for connections.
const LISTEN_EVERY: Duration = Duration::from_millis(5);
/// The timeout for reading a peer's request and writing the response.
const HELLO_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns this member's keys. During a bootstrap it also records the other members' public keys in `identified`.
///
/// # Errors
/// [`StartError::Key`] and [`StartError::KeyExchange`].
pub(crate) fn keys(
    config: &Config,
    identified: &mut Identified,
    listeners: &[Listening],
) -> Result<Keys, StartError> {
    let identity = &mut identified.identity;
    let secret = member_key::secret(config)?;
    if !identified.is_written {
        record_key(&mut identity.known, identity.member, Keys::public(secret));
        if identity.is_initial_member {
            exchange_keys(config, identity, listeners)?;
        }
    }
    let of = |node: &NodeId| Some((*node, key_of(&identity.known, *node)?));
    let replicas: BTreeMap<NodeId, [u8; 32]> = identity.known.members.keys().filter_map(of).collect();
    if replicas.get(&identity.member) != Some(&Keys::public(secret)) {
        return Err(StartError::OtherKey { member: identity.member });
    }
    Ok(Keys::ed25519(secret, replicas)?)
}

/// Exchanges keys with the other initial members until each knows all of them.
fn exchange_keys(
    config: &Config,
    identity: &mut MemberIdentity,
    listeners: &[Listening],
) -> Result<(), StartError> {
    let known = Mutex::new(identity.known.clone());
    let is_done = AtomicBool::new(false);
    let answer = |known: Membership| JoinResponse {
        cluster: identity.cluster,
        protocol: identity.protocol,
        membership: known,
        started: Vec::new(),
    };
    let exchanged = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for Listening { socket, is_secure } in listeners {
                    let tls = config.peer_tls.as_ref().filter(|_| *is_secure);
                    while let Ok((stream, _)) = socket.accept() {
                        // After an error the peer asks again.
                        answer_members(&stream, tls, &answer(lock(&known).clone())).ok();
                    }
                }
                std::thread::sleep(LISTEN_EVERY);
            }
        });
        let exchanged = ask_all(config, identity.member, &known);
        is_done.store(true, Ordering::Relaxed);
        exchanged
    });
    identity.known = lock(&known).clone();
    exchanged
}

fn ask_all(config: &Config, own: NodeId, known: &Mutex<Membership>) -> Result<(), StartError> {
    let deadline = Instant::now() + TOTAL_TIMEOUT;
    let others: Vec<_> = config.cluster.members.iter().filter(|member| member.id != own).collect();
    let mut is_first = true;
    loop {
        let mut differing = Vec::new();
        for other in &others {
            let response = other.peer_urls.iter().find_map(|url| join::ask(config, url).ok());
            let response = response.filter(|response| response.cluster == config.cluster.id);
            if let Some(key) = response.as_ref().and_then(|response| key_of(&response.membership, other.id)) {
                record_key(&mut lock(known), other.id, key);
            }
            if response.is_none_or(|response| response.membership != *lock(known)) {
                differing.push(other.name.clone());
            }
        }
        if differing.is_empty() {
            tracing::info!("all initial members know each other's keys");
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(StartError::KeyExchange { missing: differing.join(", ") });
        }
        if std::mem::take(&mut is_first) {
            tracing::info!("waiting for the keys of the other initial members: {}", differing.join(", "));
        }
        std::thread::sleep(PAUSE);
    }
}

/// Records a member's key, unless one is known already.
fn record_key(known: &mut Membership, node: NodeId, key: [u8; 32]) {
    if let Some(member) = known.members.get_mut(&node)
        && let Ok(context) = MemberContext::from_bytes(member.context.clone())
        && context.key.is_none()
    {
        member.context = MemberContext { key: Some(key), ..context }.to_bytes();
    }
}

/// Answers a request for the membership. Any other connection is closed, because consensus has not started.
fn answer_members(stream: &TcpStream, tls: Option<&PeerTls>, answer: &JoinResponse) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(HELLO_TIMEOUT))?;
    stream.set_write_timeout(Some(HELLO_TIMEOUT))?;
    let mut stream = PeerStream::accept(stream, tls)?;
    let mut bytes = [0; HELLO_LEN];
    stream.read_exact(&mut bytes)?;
    let hello = Hello::decode(&bytes).map_err(io::Error::other)?;
    if hello.purpose == Purpose::AskMembers {
        stream.write_all(&Verdict::Welcome.encode())?;
        stream.write_all(&answer_frame(0, &answer.to_bytes()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
