//! What `members replace` has left to do. Pure.
//!
//! The command line describes the end state, and the plan follows from it and the current members alone. So an interrupted command needs no
//! record: a repeat plans the remaining steps.

use report::escape::shell_word;

use crate::failure::Failure;

/// The member that the command line asks for.
pub struct Wanted {
    pub name: String,
    /// Sorted.
    pub peer_urls: Vec<String>,
    pub is_learner: bool,
}

/// A current member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Present {
    pub id: u64,
    /// The name that it has published or was added with; empty if it has neither.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// A standby is none.
    pub is_learner: bool,
    pub has_started: bool,
    /// How it is known to run, if it runs.
    pub running: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// Remove this member, and add the wanted one.
    Replace(Present),
    /// The old member is gone.
    Add,
    /// The wanted member exists.
    Keep(Present),
}

impl Plan {
    /// # Errors
    /// The member runs, its name is ambiguous, or the request has two readings.
    pub fn of(wanted: &Wanted, members: &[Present]) -> Result<Plan, Failure> {
        let (named, others): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.name == wanted.name);
        let name = shell_word(&wanted.name);
        let is_as_wanted =
            |it: &Present| it.peer_urls == wanted.peer_urls && it.is_learner == wanted.is_learner;
        if let Some(&holder) =
            others.iter().find(|it| it.peer_urls.iter().any(|url| wanted.peer_urls.contains(url)))
        {
            // The command was interrupted before it had stored the new member's name.
            if named.is_empty() && holder.name.is_empty() && is_as_wanted(holder) {
                return Ok(Plan::Keep(holder.clone()));
            }
            let what = format!("{} has one of these peer URLs", holder.describe());
            return Err(Failure::new(what).next("give the new member a peer URL of its own"));
        }
        match named[..] {
            [] => match others.iter().find(|member| member.has_started && member.running.is_none()) {
                None => Ok(Plan::Add),
                Some(down) => {
                    let what = format!("there is no member {name}, but {} is down", down.describe());
                    Err(Failure::new(what).next(format_args!(
                        "replace {} if you meant it; if {name} was removed already, use althing members add",
                        shell_word(&down.name)
                    )))
                }
            },
            [old] if is_as_wanted(old) && (old.running.is_some() || !old.has_started) => {
                Ok(Plan::Keep(old.clone()))
            }
            [old @ Present { running: Some(evidence), .. }] => {
                Err(Failure::new(format_args!("{} is running: {evidence}", old.describe())).next(
                    format_args!(
                        "to replace it all the same, check althing members can-stop {name}, and stop it first"
                    ),
                ))
            }
            [old] if old.is_learner && !wanted.is_learner => {
                Err(Failure::new(format_args!("{} is a learner", old.describe()))
                    .next("add --learner; althing members promote gives the new member a vote later"))
            }
            [old] => Ok(Plan::Replace(old.clone())),
            _ => {
                let all: Vec<_> = named.iter().map(|member| member.describe()).collect();
                Err(Failure::new(format_args!("several members are named {name}: {}", all.join("; ")))
                    .next("remove all but one, by id: althing members remove ID"))
            }
        }
    }

    /// One line for each step.
    pub fn steps(&self, wanted: &Wanted) -> Vec<String> {
        let kind = if wanted.is_learner { "learner" } else { "member" };
        let add = format!("add a new {kind} {} at {}", wanted.name, wanted.peer_urls.join(","));
        match self {
            Plan::Replace(old) => vec![format!("remove {}, which is down, for good", old.describe()), add],
            Plan::Add => vec![format!("remove nothing: there is no member {}", wanted.name), add],
            Plan::Keep(new) if new.has_started => {
                vec![format!("keep {}: it is running, and only a stopped member is replaced", new.describe())]
            }
            Plan::Keep(new) => vec![format!("keep {}, which was added already", new.describe())],
        }
    }
}

impl Present {
    fn describe(&self) -> String {
        let name = if self.name.is_empty() { "the member" } else { &self.name };
        format!("{name} ({:x}) at {}", self.id, self.peer_urls.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeat_after_any_step_plans_only_the_rest() {
        assert_eq!(plan("n1 up a", "n2 down b"), "replace 2");
        assert_eq!(plan("n1 up a", ""), "add");
        assert_eq!(plan("n1 up a", "- new z"), "keep 2");
        assert_eq!(plan("n1 up a", "n2 new z"), "keep 2");
        assert_eq!(plan("n1 up a", "n2 up z"), "keep 2");
    }

    #[test]
    fn a_dead_member_at_the_same_address_or_an_addition_with_a_wrong_one_is_replaced() {
        assert_eq!(plan("n1 up a", "n2 down z"), "replace 2");
        assert_eq!(plan("n1 up a", "n2 new b"), "replace 2");
    }

    #[test]
    fn nothing_is_removed_on_a_guess() {
        assert!(plan("n1 up a", "n2 up b").starts_with("n2 (2) at b is running"));
        assert!(plan("n2 up a", "n2 down b").starts_with("several members are named n2"));
        assert!(plan("n1 up z", "n2 down b").starts_with("n1 (1) at z has one of these peer URLs"));
        assert!(plan("n1 up a", "m2 down b").starts_with("there is no member n2, but m2 (2) at b is down"));
        assert!(plan("n1 up a", "n2 learner b").starts_with("n2 (2) at b is a learner"));
    }

    /// The plan for `n2` at `z`. A member is `NAME STATE URL`, and `-` is no name.
    fn plan(first: &str, second: &str) -> String {
        let present = |(id, text): (u64, &str)| {
            let [name, state, url] = Vec::from_iter(text.split(' '))[..] else { return None };
            Some(Present {
                id,
                name: name.replace('-', ""),
                peer_urls: vec![url.to_owned()],
                is_learner: state == "learner",
                has_started: state != "new",
                running: (state == "up").then(|| "it answers".to_owned()),
            })
        };
        let members: Vec<_> = [(1, first), (2, second)].into_iter().filter_map(present).collect();
        let wanted = Wanted { name: "n2".to_owned(), peer_urls: vec!["z".to_owned()], is_learner: false };
        match Plan::of(&wanted, &members) {
            Ok(Plan::Replace(old)) => format!("replace {}", old.id),
            Ok(Plan::Add) => "add".to_owned(),
            Ok(Plan::Keep(new)) => format!("keep {}", new.id),
            Err(failure) => failure.to_string(),
        }
    }
}
