//! Brings the keys of one prefix back into a keyspace that is in use.
//!
//! ```text
//!   compare ──▶ show the plan ──▶ save, if it overwrites or deletes ──▶ write ──▶ compare again
//! ```
//!
//! The writes are ordinary ones, so watchers and followers see them, and history does not fork.

use std::collections::BTreeSet;

use api_types::keyspace::{CHANGE_TIMEOUT, KeyspaceList, PATH};
use backup_files::directory;
use backup_files::prefix::{Change, Comparison, Difference};
use client::Client;
use futures_util::future::LocalBoxFuture;
use keyspaces::{DEFAULT, SYSTEM};
use recovery_core::restore::keyspace::Place;
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::{Value, json};

use crate::one_keyspace::{read, save_present};
use crate::{Chosen, Options};

/// How many keys of each kind the plan names for people. JSON has them all.
const KEYS_SHOWN: usize = 5;

/// Which keys are brought back, and how.
#[derive(Clone, Debug)]
pub struct Prefix {
    /// What their names begin with.
    pub text: String,
    /// Whether to stop after the plan.
    pub is_dry_run: bool,
}

struct Wanted<'a> {
    keyspace: &'a str,
    prefix: &'a str,
    /// Whether changed keys are overwritten, and added ones deleted. Otherwise only the missing ones are written.
    replaces: bool,
}

/// Fails if the backup or the cluster lacks the keyspace, or its model has no prefixes; and in the end if the backup is partial.
pub(crate) fn restore<'a>(
    client: &'a Client,
    chosen: &'a Chosen<'_>,
    (name, place): (&'a str, &'a Place),
    Prefix { text, is_dry_run }: &'a Prefix,
    options: &'a Options,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let wanted = Wanted { keyspace: name, prefix: text, replaces: *place == Place::Over };
        let prefix = text.as_bytes();
        let cluster = client.in_keyspace(DEFAULT).with_timeout(CHANGE_TIMEOUT);
        let existing = cluster.api_get::<KeyspaceList>(PATH).await?.keyspaces;
        let Some(present) = existing.iter().find(|keyspace| keyspace.name == name) else {
            return Err(Failure::new(format_args!("there is no keyspace {name:?}"))
                .next("omit --prefix, to restore the whole keyspace"));
        };
        let (_, (entry, file)) = read(chosen, name, Some(present), options)?;
        if entry.model != present.model {
            let (now, saved) = (&present.model, &entry.model);
            return Err(Failure::new(format_args!("{name} has the model {now} now, and had {saved}")));
        }
        // The rows of `system` refer to each other across prefixes.
        let Some(source) = file.by_prefix().filter(|_| name != SYSTEM) else {
            return Err(Failure::new("--prefix needs an etcd or Redis keyspace other than system")
                .next("--as OTHER restores a copy beside it, and --replace the whole keyspace"));
        };
        let target = cluster.in_keyspace(name);
        let before = source.compare(&target, prefix).await?;
        wanted.show_plan(client, &before, source.why_skipped())?;
        if *is_dry_run {
            return Ok(());
        }

        let mut planned = before.differences;
        planned.retain(|difference| wanted.undoes(difference.change));
        if planned.iter().any(|difference| difference.change != Change::Missing) {
            save_present(&target, &entry, options).await?;
        }
        let mut overtaken = Vec::new();
        if !planned.is_empty() {
            let undone = source.undo(&target, prefix, &planned).await;
            undone.inspect_err(|_| output::warning("the restore is not finished: run it again"))?;
            let after = source.compare(&target, prefix).await?.differences;
            let differing = BTreeSet::from_iter(after.iter().map(|it| (it.db, &it.key)));
            overtaken.extend(planned.extract_if(.., |it| differing.contains(&(it.db, &it.key))));
        }
        wanted.show_result(client, &planned, &overtaken)?;
        directory::conclude(client, "the prefix was restored, but from a partial backup", &entry.named_gaps())
    })
}

impl Wanted<'_> {
    fn undoes(&self, change: Change) -> bool {
        self.replaces || change == Change::Missing
    }

    fn show_plan(&self, client: &Client, comparison: &Comparison, why_skipped: &str) -> Outcome {
        let Comparison { differences, same, skipped } = comparison;
        let of = |change| Vec::from_iter(differences.iter().filter(|it| it.change == change));
        if client.json {
            let keys = |change| Value::from_iter(of(change).into_iter().map(to_json));
            return output::json(&json!({ "plan": {
                "keyspace": self.keyspace, "prefix": self.prefix, "replace": self.replaces, "same": same, "skipped": skipped,
                "missing": keys(Change::Missing), "changed": keys(Change::Changed), "added": keys(Change::Added),
            }}));
        }
        let mut lines = vec![format!("the keys of {} that begin with {:?}:", self.keyspace, self.prefix)];
        for (change, state, action) in [
            (Change::Missing, "missing", "bring back"),
            (Change::Changed, "changed", "overwrite"),
            (Change::Added, "added", "delete"),
        ] {
            let keys = of(change);
            if !keys.is_empty() {
                let action = if self.undoes(change) {
                    format!("to {action}")
                } else {
                    format!("kept unless --replace is given to {action} them")
                };
                lines.push(format!("  {} {state}, {action}: {}", keys.len(), names(&keys)));
            }
        }
        if *skipped > 0 {
            lines.push(format!("  {skipped} skipped, because {why_skipped}"));
        }
        lines.push(format!("  {same} unchanged"));
        output::line(lines.join("\n"))
    }

    /// `overtaken` are the planned keys that still differ from the backup.
    fn show_result(&self, client: &Client, done: &[Difference], overtaken: &[Difference]) -> Outcome {
        let count = |change| done.iter().filter(|it| it.change == change).count();
        let [restored, overwritten, deleted] = [Change::Missing, Change::Changed, Change::Added].map(count);
        if client.json {
            return output::json(&json!({
                "keyspace": self.keyspace, "prefix": self.prefix, "restored": restored, "overwritten": overwritten,
                "deleted": deleted, "changed_meanwhile": Value::from_iter(overtaken.iter().map(to_json)),
            }));
        }
        if !overtaken.is_empty() {
            output::warning(format_args!(
                "{} keys were written or removed meanwhile, and differ from the backup: {}",
                overtaken.len(),
                names(&Vec::from_iter(overtaken))
            ));
        }
        output::line(format_args!(
            "restored {:?} in {}: {restored} keys brought back, {overwritten} overwritten, {deleted} deleted",
            self.prefix, self.keyspace
        ))
    }
}

fn names(keys: &[&Difference]) -> String {
    let name = |Difference { db, key, .. }: &&Difference| match db {
        0 => output::readable(key),
        db => format!("{} (database {db})", output::readable(key)),
    };
    let mut shown = Vec::from_iter(keys.iter().take(KEYS_SHOWN).map(name));
    shown.extend((keys.len() > KEYS_SHOWN).then(|| "…".to_owned()));
    shown.join(", ")
}

fn to_json(difference: &Difference) -> Value {
    json!({ "db": difference.db, "key": output::json_bytes(&difference.key) })
}
