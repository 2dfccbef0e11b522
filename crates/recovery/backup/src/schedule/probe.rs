//! Finds out whether a backup would be complete now, without writing one.

use api_types::backup::manifest::Manifest;

use crate::backups::Backups;

/// What a backup would still lack of the keyspaces that the `partial` one lacks. An export names its gaps before its data, so it is only
/// opened.
pub(super) async fn first_gap(backups: &Backups, partial: &Manifest) -> Option<String> {
    // This needs no request, so a shard that stays down costs the others no cut.
    if !backups.cluster.reaches_every_majority() {
        return Some("a shard has no majority within reach".to_owned());
    }
    let (manifest, basis) = match backups.begin_backup().await {
        Ok(begun) => begun,
        Err(error) => return Some(error.to_string()),
    };
    if let Some(gap) = manifest.gaps().pop() {
        return Some(gap);
    }
    let was_lacking = |name: &str| partial.keyspaces.iter().any(|it| it.name == name && !it.gaps.is_empty());
    for mut entry in manifest.keyspaces {
        if was_lacking(&entry.name) {
            let opened = backups.cluster.export_from(basis.clone(), &entry.name, false).await;
            entry.record(opened.map(|export| export.gaps).map_err(|error| error.to_string()));
        }
        if let Some(gap) = entry.named_gaps().pop() {
            return Some(gap);
        }
    }
    None
}
