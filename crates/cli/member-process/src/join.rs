//! `--join`: finds the cluster from any one of its addresses, before a member's first start.
//!
//! ```text
//!   a peer URL ────▶ the member must have been added
//!   a client URL ──▶ it adds itself if need be, with the caller's login ──▶ the members' peer URLs
//! ```

use std::net::IpAddr;
use std::sync::Arc;

use client::{Client, Credentials, members};
use config::Config;
use config::url::{self, Url};
use report::failure::Failure;

const FLAG: &str = "--join";

/// Reads the login and the certificates for a client port. The argument says whether that port uses TLS.
pub type ReadLogin<'a> = &'a dyn Fn(bool) -> Result<Credentials, Failure>;

/// Adds the members to ask to `config`. It does nothing once the data directory holds the member's identity.
pub(crate) fn find_cluster(config: &mut Config, read_login: ReadLogin<'_>) -> Result<(), Failure> {
    if config.join.is_empty() || node::stored_token(&config.data_dir).is_some() {
        return Ok(());
    }
    let mut contacts = match check_peer_ports(config)? {
        Ok(()) => config.join.as_peers.clone(),
        Err(as_peer) => client::runtime()?.block_on(add_self(config, read_login, &as_peer))?,
    };
    // One configuration may list all members.
    contacts.retain(|url| !config.members.advertised.contains(url));
    for url in contacts {
        // Only this member's own name matters, as with `--discovery-srv`.
        config.members.all.entry(url.to_string()).or_insert_with(|| vec![url]);
    }
    Ok(())
}

/// The inner error says why none of the URLs answers as a peer port.
fn check_peer_ports(config: &Config) -> Result<Result<(), String>, Failure> {
    let node = member::node_config(config, &[])?;
    let mut errors = Vec::new();
    for url in &config.join.as_peers {
        match node::check_peer_port(&node, &url.to_string()) {
            Ok(()) => return Ok(Ok(())),
            Err(error) => errors.push(format!("{url}: {error}")),
        }
    }
    Ok(Err(errors.join("; ")))
}

/// Returns the peer URLs of the members that have started.
async fn add_self(config: &Config, read_login: ReadLogin<'_>, as_peer: &str) -> Result<Vec<Url>, Failure> {
    let login = read_login(config.join.as_clients.iter().any(|url| url.is_secure))?;
    let endpoints: Result<Vec<_>, _> =
        config.join.as_clients.iter().map(|url| client::authority(&url.to_string())).collect();
    let client = Client::new(&endpoints?, Arc::new(login), false);
    let present = members::members(&client).await.map_err(|as_client| {
        let what = format!("{FLAG}: cannot list the members\n  as a peer: {as_peer}\n  as a client: {}", as_client.what());
        Failure::new(what).next(
            "name a member that runs: its peer URL after althing members add, or its client URL with --user and --cacert",
        )
    })?;
    let started = present.iter().filter(|member| !member.name.is_empty());
    let contacts: Result<Vec<_>, _> =
        started.flat_map(|it| &it.peer_urls).map(|url| Url::parse(url, FLAG)).collect();
    let contacts = contacts?;
    let own: Vec<String> = config.members.advertised.iter().map(Url::to_string).collect();
    if present.iter().all(|member| member.peer_urls != own) {
        check_reachable(&config.members.advertised, &contacts)?;
        members::add(&client, &config.members.name, own, false).await?;
        tracing::info!(name = config.members.name, "added this member to the cluster");
    }
    Ok(contacts)
}

/// The default peer URL is on loopback, and a member that was added with it could never be reached from another machine.
fn check_reachable(own: &[Url], contacts: &[Url]) -> Result<(), Failure> {
    let is_local = |url: &Url| {
        let host = url.host();
        url.is_wildcard() || host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    if own.iter().all(is_local) && !contacts.iter().all(is_local) {
        return Err(Failure::new(format_args!("{FLAG}: the other members cannot reach {}", url::join(own)))
            .next("--listen-peer-urls or --initial-advertise-peer-urls with this machine's address"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_on_loopback_adds_itself_only_to_a_cluster_on_loopback() {
        let is_accepted = |own, contact| {
            let [own, contacts] = [own, contact].map(|text| Url::parse_list(text, "").unwrap());
            check_reachable(&own, &contacts).is_ok()
        };
        assert!(is_accepted("http://localhost:2380", "http://127.0.0.1:2480"));
        assert!(is_accepted("http://10.0.0.4:2380", "http://10.0.0.1:2380"));
        assert!(!is_accepted("http://localhost:2380", "http://10.0.0.1:2380"));
        assert!(!is_accepted("http://0.0.0.0:2380", "http://n1:2380"));
    }
}
