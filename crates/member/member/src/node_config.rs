//! The configuration of group 0, from which that of every other group is derived.

use std::sync::Arc;

use config::Config;
use config::url::Url;
use etcd_store::{Cluster, PeerTls, Storage};
use report::failure::Failure;
use tls::Tls;
use types::with_sources;

use crate::ServedModel;

/// The configuration of a member's replica of group 0.
///
/// # Errors
/// The initial members cannot be told apart, or a peer certificate is unusable.
pub fn node_config(config: &Config, models: &[ServedModel]) -> Result<node::Config, Failure> {
    let urls = |urls: &[Url]| urls.iter().map(Url::to_string).collect::<Vec<_>>();
    let members = &config.members;
    let lives_at = |(name, founded_at): (&String, &Vec<Url>)| match *name == members.name {
        true => (name.clone(), urls(&members.advertised)), // it may have moved
        false => (name.clone(), urls(founded_at)),
    };
    // A member that has run may have taken over another's first address. That one then announces where it has gone.
    let is_vacated = |name: &String, founded_at: &Vec<Url>| {
        *name != members.name && *founded_at == members.advertised && node::holds_member(&config.data_dir)
    };
    let listed = members.all.iter().filter(|(name, founded_at)| !is_vacated(name, founded_at));
    let cluster = Cluster::new(listed.map(lives_at).collect(), &config.token).map_err(Failure::new)?;
    let mut node = node::Config::new(&members.name, cluster, Storage::Directory(config.data_dir.clone()));
    node.encryption = config.encryption.clone();
    node.trusts_old_disk = config.trusts_old_disk;
    node.moved_to = urls(&config.moved_to);
    node.joins = !config.founding;
    node.consensus = config.consensus;
    node.listen_peers = urls(&config.listen_peer);
    if let Some(certificates) = &config.peer_certificates {
        let options = certificates.ready(&config.data_dir)?;
        let dialing = match config.peer_dialing.clone() {
            Some(identity) => identity.apply(options.clone()),
            None => options.clone(),
        };
        let failed = |error| Failure::new(with_sources(&error));
        node.peer_tls = Some(PeerTls {
            accepting: Arc::new(Tls::accepting(options).map_err(failed)?),
            dialing: Arc::new(Tls::dialing(dialing).map_err(failed)?),
        });
    }
    node.client_urls = urls(&config.advertise_client);
    node.heartbeat_interval = config.heartbeat;
    node.election_timeout = config.election_timeout;
    node.leader_priority = config.leader_priority;
    node.quiesce_after = config.quiesce_after;
    node.groups_quiesce = config.groups_quiesce;
    node.checkpoint_entries = config.snapshot_count;
    node.retained_entries = config.catchup_entries;
    node.reuse_port = config.reuse_port;
    if let Some(archive) = config.backup.as_ref().and_then(|backups| backups.archive) {
        node.archiving.backlog_bytes = archive.backlog_bytes;
        for history in models.iter().filter_map(|served| served.model.history()) {
            history.add_summarizer(&mut node.archiving.summarizers);
        }
    }
    Ok(node)
}
