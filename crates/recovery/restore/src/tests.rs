//! What a restore decides before it reaches a cluster.

use std::path::Path;

use api_types::backup::manifest::{Entry, Manifest};
use keyspaces::{RESTORING_OPTION, SYSTEM};
use recovery_core::archive::{Preference, When};

use super::source::{History, Source, Wanted, fetch};
use super::*;

const SAVED_REVISION: i64 = 500;

#[test]
fn a_named_backup_goes_on_above_a_repair_that_followed_it() {
    let now_ms = timeline::time::now_ms();
    let backup = backup_at(now_ms - 60_000);
    for saved in [SAVED_REVISION, 1 << 60] {
        let repaired = keyspaces::fork::bump(now_ms - 50_000, now_ms - 1000).raise(saved + 1000);
        assert!(bump_of(bumps_of_backup(backup.path(), &options(None))).raise(saved) > repaired);
    }
}

#[test]
fn a_given_bump_is_exact_and_0_keeps_only_a_whole_backup_as_it_is() {
    let backup = backup_at(1000);
    let whole = |bump| bump_of(bumps_of_backup(backup.path(), &options(Some(bump)))).raise(SAVED_REVISION);
    assert_eq!([whole(0), whole(7)], [SAVED_REVISION, SAVED_REVISION + 7]);

    let chosen = Chosen::named(text(backup.path()));
    assert_eq!(chosen.moment_ms, 1000);
    assert!(bump_of(chosen.bumps(&options(Some(0)))).raise(SAVED_REVISION) > SAVED_REVISION);
}

#[test]
fn a_damaged_backup_names_the_one_before_it() {
    let backup = backup_at(1000);
    std::fs::write(backup.path().join(Manifest::FILE), "{").unwrap();
    let chosen = Chosen { older: Some("backups/monday"), ..Chosen::named(text(backup.path())) };
    let failure = Prepared::verify(&chosen, &options(None)).err().unwrap();
    assert!(failure.advice().unwrap().ends_with("backups/monday"));
}

#[test]
fn only_system_is_created_hidden() {
    let is_hidden = |name: &str| {
        let entry = Entry { name: name.to_owned(), ..Entry::default() };
        catalog::create_request(&entry).options.contains_key(RESTORING_OPTION)
    };
    assert_eq!([SYSTEM, "orders"].map(is_hidden), [true, false]);
}

#[tokio::test]
async fn an_empty_or_missing_destination_is_refused_and_left_alone() {
    let root = tempfile::tempdir().unwrap();
    let history = History::Preferred(Preference::Unique);
    let wanted = Wanted { when: &When::Newest, keyspace: None, history, pin: None, discarded: "" };
    for path in [root.path().to_owned(), root.path().join("unmounted")] {
        let source = Source { location: text(&path), keys: None, tls: None };
        let failure = fetch(&source, &wanted, &[], root.path()).await.err().unwrap();
        assert!(failure.what().contains(text(&path)), "{}", failure.what());
    }
    assert_eq!(root.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_saved_backup_is_refused_with_the_command_that_restores_it() {
    let backup = backup_at(1000);
    let history = History::Preferred(Preference::Unique);
    let wanted = Wanted { when: &When::Newest, keyspace: None, history, pin: None, discarded: "" };
    let source = Source { location: text(backup.path()), keys: None, tls: None };
    let failure = fetch(&source, &wanted, &[], backup.path()).await.err().unwrap();
    assert!(
        failure.advice().is_some_and(|advice| advice.contains("althing snapshot restore")),
        "{failure:?}"
    );
}

fn backup_at(moment_ms: i64) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    let manifest = Manifest { moment_ms: Some(moment_ms), ..Manifest::default() };
    std::fs::write(directory.path().join(Manifest::FILE), serde_json::to_vec(&manifest).unwrap()).unwrap();
    directory
}

#[test]
fn a_backup_with_a_retired_option_is_restored_without_it() {
    let options = [("reshard-waits-for", "quorum"), ("reads", "quorum")];
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let request = catalog::create_request(&Entry { options, ..Entry::default() });
    assert_eq!(Vec::from_iter(request.options.keys()), ["reads"]);
}

fn options(bump_revision: Option<i64>) -> Options {
    Options { bump_revision, ..Options::new(Formats(&[]), None) }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
