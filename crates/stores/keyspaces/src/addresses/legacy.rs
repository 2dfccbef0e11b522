//! Before cluster version 7, members announce no addresses. One that has moved itself looks for the others where `--initial-cluster` says.

use consensus::Change;
use node::{MemberContext, MemberInfo, Version};
use types::Wire;

use super::Candidates;
use crate::cluster::Keyspaces;

/// Keeps the candidates of the members that answer nowhere yet.
pub(super) async fn update_stored_urls(keyspaces: &Keyspaces, candidates: &mut Candidates) {
    let default = keyspaces.default_store();
    let members = default.members();
    candidates.retain(|id, _| members.iter().any(|member| member.id == *id));
    for member in members {
        let Some(lists) = candidates.get(&member.id) else { continue };
        let at = |urls: &Vec<String>| MemberInfo { peer_urls: urls.clone(), ..member.clone() };
        let places: Vec<_> = [&member.peer_urls].into_iter().chain(lists).map(at).collect();
        let answers = keyspaces.ask_versions(&places, Version::UNBOUND).await;
        let Some(found) = answers.iter().position(Result::is_ok) else { continue };
        if found > 0 {
            let urls = places[found].peer_urls.clone();
            let change =
                Change::Describe { node: member.id, context: MemberContext::at(urls.clone()).to_bytes() };
            if default.reconfigure(&[change], keyspaces.timeout()).await.is_err() {
                continue;
            }
            tracing::info!(
                member = member.name,
                ?urls,
                "updated a member's peer URLs: it answers only where --initial-cluster says"
            );
        }
        candidates.remove(&member.id);
    }
}
