//! The steps that restore one keyspace into a cluster that is in use.
//!
//! **Invariant** (`SavedFirst`): nothing is replaced before the keyspace's present state is in a verified file.

use types::assert_invariant;

const SYSTEM: &str = "system";
const STAGING_PREFIX: &str = "restoring-";
/// What a keyspace's name leaves for that of the target.
const TARGET_CHARS_MAX: usize = 44;

/// Where a keyspace is restored to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// Under its own name, which is free or belongs to an empty keyspace.
    Own,
    /// Into a new keyspace of this name, in which nothing expires.
    Copy(String),
    /// Over what it holds now.
    Over,
}

/// A keyspace of the backup or of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Keyspace<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its data model.
    pub model: &'a str,
}

/// How a keyspace's data can be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// By ordinary writes.
    Overwrite,
    /// A staging keyspace is filled, and takes its name.
    Exchange,
    /// It is deleted and created again. Neither an eventual keyspace nor a memory-only one can take another name.
    Recreate,
}

/// What the driver does next. It gives up at the first failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Fail unless the keyspace is empty.
    CheckEmpty,
    /// Save its present state to a file.
    Save,
    /// Delete the staging keyspace of an earlier attempt. If that attempt still runs, it fails and replaces nothing.
    DeleteLeftover(String),
    /// Keep the services away from `system`.
    HideSystem,
    /// Create the keyspace, and write its data.
    Create,
    /// Write its data.
    Fill,
    /// Replace its data.
    Replace(Method),
    /// Record the fork, and let the services use `system`.
    ReleaseSystem,
}

/// Why nothing is restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The name of a copy is not free.
    #[error("the name {0:?} is taken")]
    Taken(String),
    /// The name now belongs to a keyspace of another model.
    #[error("{name} has the model {now} now, and had {saved}")]
    OtherModel {
        /// The keyspace's name.
        name: String,
        /// Its model in the cluster.
        now: String,
        /// Its model in the backup.
        saved: String,
    },
}

/// The steps that restore `saved` into a cluster that has the `existing` keyspaces.
///
/// # Errors
/// [`Refusal`].
pub fn plan(
    saved: Keyspace<'_>,
    method: Method,
    place: &Place,
    existing: &[Keyspace<'_>],
) -> Result<Vec<Step>, Refusal> {
    let find = |name: &str| existing.iter().find(|keyspace| keyspace.name == name);
    let (mut steps, write) = match (place, find(saved.name)) {
        (Place::Copy(name), _) if find(name).is_some() || name == SYSTEM => {
            return Err(Refusal::Taken(name.clone()));
        }
        (Place::Copy(_), _) => return Ok(vec![Step::Create]),
        (_, None) => (Vec::new(), Step::Create),
        (_, Some(found)) if found.model != saved.model => {
            let [name, now, saved] = [saved.name, found.model, saved.model].map(str::to_owned);
            return Err(Refusal::OtherModel { name, now, saved });
        }
        (Place::Own, Some(_)) => (vec![Step::CheckEmpty], Step::Fill),
        (Place::Over, Some(_)) => (vec![Step::Save], Step::Replace(method)),
    };
    let suffix = staging_suffix(saved.name);
    let leftovers = existing.iter().filter(|keyspace| suffix_of(keyspace.name) == Some(&suffix));
    steps.extend(leftovers.map(|keyspace| Step::DeleteLeftover(keyspace.name.to_owned())));
    let is_system = saved.name == SYSTEM;
    steps.extend((is_system && write != Step::Create).then_some(Step::HideSystem));
    assert_invariant!(
        !matches!(write, Step::Replace(_)) || steps.contains(&Step::Save),
        SavedFirst,
        "{steps:?}"
    );
    steps.push(write);
    steps.extend(is_system.then_some(Step::ReleaseSystem));
    Ok(steps)
}

/// The name of the keyspace that is filled to replace `target`. `random` keeps two attempts from sharing one.
pub fn staging_name(target: &str, random: u32) -> String {
    format!("{STAGING_PREFIX}{random:08x}{}", staging_suffix(target))
}

/// Whether a name is from [`staging_name`]. Up to release 0.5.0, such a name ended after the number.
pub fn is_staging(name: &str) -> bool {
    suffix_of(name).is_some_and(|suffix| suffix.is_empty() || suffix.starts_with('-'))
}

fn staging_suffix(target: &str) -> String {
    format!("-{target:.TARGET_CHARS_MAX$}")
}

fn suffix_of(name: &str) -> Option<&str> {
    let (random, suffix) = name.strip_prefix(STAGING_PREFIX)?.split_at_checked(8)?;
    random.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(suffix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_place_has_its_steps() {
        let copy = |name: &str| Place::Copy(name.to_owned());
        for (name, place, expected) in [
            ("gone", Place::Own, "[Create]"),
            ("gone", Place::Over, "[Create]"),
            ("jobs", Place::Own, "[CheckEmpty, Fill]"),
            ("jobs", Place::Over, "[Save, Replace(Exchange)]"),
            ("system", Place::Own, "[CheckEmpty, HideSystem, Fill, ReleaseSystem]"),
            ("system", Place::Over, "[Save, HideSystem, Replace(Exchange), ReleaseSystem]"),
            ("system", copy("old"), "[Create]"),
            ("system", copy("jobs"), "the name \"jobs\" is taken"),
            ("changed", Place::Over, "changed has the model b now, and had a"),
        ] {
            let existing = [keyspace("jobs"), keyspace("system"), Keyspace { name: "changed", model: "b" }];
            let planned = plan(keyspace(name), Method::Exchange, &place, &existing);
            assert_eq!(
                planned.map_or_else(|refusal| refusal.to_string(), |steps| format!("{steps:?}")),
                expected
            );
        }
    }

    #[test]
    fn a_repeat_deletes_only_its_own_leftover() {
        let [own, other] = ["jobs", "jobs-2"].map(|target| staging_name(target, 7));
        let existing = ["jobs", &own, &other, "restoring-0000abcd", "restoring-whatever-jobs"].map(keyspace);
        let steps = plan(keyspace("jobs"), Method::Exchange, &Place::Over, &existing).unwrap();
        assert_eq!(steps, [Step::Save, Step::DeleteLeftover(own.clone()), Step::Replace(Method::Exchange)]);
        assert_eq!(existing.map(|keyspace| is_staging(keyspace.name)), [false, true, true, true, false]);
        assert_eq!(staging_name(&"n".repeat(63), 7).len(), 63);
    }

    fn keyspace(name: &str) -> Keyspace<'_> {
        Keyspace { name, model: "a" }
    }
}
