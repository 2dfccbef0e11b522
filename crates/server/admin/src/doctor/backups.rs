//! Says how old the last backup is, or that there is none. A backup that fails or is overdue is a condition of a member.

use api_types::backup::status::BackupStatus;

use super::facts::{Facts, Finding};

const ABOUT: &str = "backups";
const ADVICE: &str = "give the members --backup-to, or run `althing snapshot save FILE` regularly";
/// Nothing says how often somebody means to save a backup. Once a week passes, with a day to spare.
const SAVED_AGE_MAX_SECONDS: u64 = 8 * DAY_SECONDS;
const DAY_SECONDS: u64 = 24 * 3600;

/// No backup is a warning and not `wrong`: every cluster begins without one, and its disks may be backed up by other means.
pub fn finding(facts: &Facts) -> Option<Finding> {
    let told = Vec::from_iter(facts.answering().filter_map(|(_, state)| state.told.backups.as_ref()));
    if told.is_empty() {
        return None; // etcd and earlier releases do not tell
    }
    if has_condition(facts, "backup_too_old") || has_condition(facts, "archive_") {
        return None; // that row says more, and "ok" would contradict it
    }
    if has_condition(facts, "awaiting_decision") {
        return None; // a member that waits beside its backups runs no schedule yet, and that row names --backup-to
    }
    let newest = |age: fn(&BackupStatus) -> Option<u64>| told.iter().filter_map(|it| age(it)).min();
    let mut known = Vec::new();
    if let Some(archive) = told.iter().filter_map(|it| it.archive).min_by_key(|it| it.age_seconds) {
        let (window, age) = (rounded(archive.window_seconds), rounded(archive.age_seconds));
        known.push(format!("the archive covers {window}, up to {age} ago"));
    }
    if let Some(age) = newest(|it| it.scheduled_age_seconds) {
        known.push(format!("the last complete backup was begun {} ago", rounded(age)));
    }
    let is_automatic = !known.is_empty();
    let saved = newest(|it| it.saved_age_seconds);
    known.extend(saved.map(|age| format!("`snapshot save` last saved one {} ago", rounded(age))));
    if is_automatic || saved.is_some_and(|age| age <= SAVED_AGE_MAX_SECONDS) {
        return Some(Finding::fine(ABOUT, known.join("; ")));
    }
    if told.iter().any(|it| it.has_destination) {
        // A member lists the destination within a minute of its start, and a failure there is a condition.
        let what = "no member has yet seen a complete backup in --backup-to";
        return Some(Finding::unknown(ABOUT, what, "run the doctor again in a minute"));
    }
    let what = known.pop().unwrap_or_else(|| "no backup is known".to_owned());
    let what = format!("{what}, and none is scheduled");
    if told.iter().all(|it| it.is_development) {
        return Some(Finding::fine(ABOUT, format_args!("{what}, as is usual for `althing dev`")));
    }
    if told.len() < facts.members.iter().flatten().count() {
        let what = format!("{what}, but not every member has said what it knows");
        return Some(Finding::unknown(ABOUT, what, ADVICE));
    }
    Some(Finding::risk(ABOUT, what, ADVICE))
}

fn has_condition(facts: &Facts, prefix: &str) -> bool {
    let mut conditions = facts.answering().flat_map(|(_, state)| &state.told.conditions);
    conditions.any(|condition| condition.name.starts_with(prefix))
}

/// In the largest unit of which there are at least two.
fn rounded(seconds: u64) -> String {
    let units = [(DAY_SECONDS, "days"), (3600, "h"), (60, "min")];
    let (size, name) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "s"));
    format!("{} {name}", seconds / size)
}

#[cfg(test)]
mod tests {
    use api_types::backup::status::ArchiveWindow;
    use serving::health::Condition;

    use super::*;
    use crate::doctor::facts::testing::{change, healthy, silence};
    use crate::doctor::{Verdict, coverage, findings, problems};

    const NONE: &str = "no backup is known, and none is scheduled";

    #[test]
    fn the_row_has_the_newest_backup_that_any_member_knows() {
        let none = BackupStatus::default;
        let archive = Some(ArchiveWindow { window_seconds: 7 * DAY_SECONDS, age_seconds: 4 });
        for (status, expected) in [
            (none(), format!("warning: {NONE}")),
            (BackupStatus { archive, ..none() }, "ok: the archive covers 7 days, up to 4 s ago".to_owned()),
            (
                BackupStatus { scheduled_age_seconds: Some(600), ..none() },
                "ok: the last complete backup was begun 10 min ago".to_owned(),
            ),
            (
                BackupStatus { saved_age_seconds: Some(7 * DAY_SECONDS), ..none() },
                "ok: `snapshot save` last saved one 7 days ago".to_owned(),
            ),
            (
                BackupStatus { saved_age_seconds: Some(9 * DAY_SECONDS), ..none() },
                "warning: `snapshot save` last saved one 9 days ago, and none is scheduled".to_owned(),
            ),
            (
                BackupStatus { has_destination: true, ..none() },
                "unknown: no member has yet seen a complete backup in --backup-to".to_owned(),
            ),
        ] {
            let mut facts = all_tell(&none());
            change(&mut facts, 2, |state| state.told.backups = Some(status));
            assert_eq!(row(&facts), Some(expected));
        }
    }

    #[test]
    fn no_backup_is_not_all_clear_and_changes_no_exit_code() {
        let found = findings(&all_tell(&BackupStatus::default()));
        assert!(found.iter().all(|finding| finding.verdict != Verdict::Wrong));
        assert_eq!(coverage::summary(&found), None);

        let development = all_tell(&BackupStatus { is_development: true, ..BackupStatus::default() });
        assert_eq!(row(&development), Some(format!("ok: {NONE}, as is usual for `althing dev`")));
    }

    #[test]
    fn a_silent_member_may_know_of_a_backup_and_earlier_releases_tell_nothing() {
        let mut facts = all_tell(&BackupStatus::default());
        silence(&mut facts, 3, "it is down");
        assert!(row(&facts).unwrap().starts_with("unknown: "));
        assert_eq!(row(&healthy()), None);
    }

    #[test]
    fn an_archive_with_a_fault_is_not_ok() {
        let archive = Some(ArchiveWindow { window_seconds: 60, age_seconds: 4 });
        let mut facts = all_tell(&BackupStatus { archive, ..BackupStatus::default() });
        change(&mut facts, 1, |state| {
            state.told.conditions = vec![Condition::warning("archive_gap", "", "")]
        });
        assert_eq!(row(&facts), None);
    }

    #[test]
    fn a_cluster_that_waits_beside_its_backups_is_not_told_that_it_has_none() {
        let mut facts = all_tell(&BackupStatus::default());
        change(&mut facts, 1, |state| {
            state.told.conditions = vec![Condition::critical("awaiting_decision", "", "")]
        });
        assert_eq!(row(&facts), None);
    }

    #[test]
    fn the_warning_comes_after_whatever_is_wrong() {
        let none = finding(&all_tell(&BackupStatus::default())).unwrap();
        let found = [none, Finding::wrong("requests", "they are slow", "look").follows_unreachable()];
        assert_eq!(problems(&found)[0].causes[0].about, "requests");
    }

    fn all_tell(status: &BackupStatus) -> Facts {
        let mut facts = healthy();
        for id in 1..=3 {
            change(&mut facts, id, |state| state.told.backups = Some(status.clone()));
        }
        facts
    }

    fn row(facts: &Facts) -> Option<String> {
        let found = finding(facts)?;
        let word = if found.severity.is_some() { "warning" } else { found.verdict.word() };
        Some(format!("{word}: {}", found.what))
    }
}
