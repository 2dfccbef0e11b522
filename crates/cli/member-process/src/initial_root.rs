//! `--initial-root-hash-file`: a new cluster adds the user `root` and turns authentication on, as an operator would.
//!
//! Every initial member proposes the same changes, so none depends on another. Each change can be repeated.
//!
//! Invariants:
//! - `OnlyOnce`: nothing is proposed if authentication has ever been on, so a member that comes late undoes no operator's change.
//! - `LateChangesFail`: the changes are proposed without a user, so those that arrive after authentication is on are refused.

use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::Config;
use config::flags::INITIAL_ROOT_HASH_FILE;
use config::settings::Settings;
use etcd_machine::{AuthChange, Caller, Command, ROOT, Secret, User};
use member::Context;
use report::failure::Failure;

use super::first_start::is_founding;

/// In the data directory of a member that has not seen authentication on yet.
pub const MARKER: &str = "awaiting-authentication";
const FILE_BYTES_MAX: u64 = 4 << 10;
const RETRY_DELAY: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The hash that `root` is to get.
pub struct InitialRoot(Secret);

/// What the cluster has now.
struct Accounts {
    /// The secret that signs tokens is stored when authentication is turned on. It is never deleted, and is in no backup.
    was_ever_on: bool,
    /// A mirror has its source's users, and nobody can change them.
    is_read_only: bool,
    users: Vec<(String, User)>,
}

#[derive(Debug, PartialEq)]
enum Step {
    Propose(Vec<AuthChange>),
    Done,
    /// Members without the setting have served clients, and those have added users.
    InUse,
}

impl InitialRoot {
    /// `None` without the setting, and for a member that has served or joins a cluster. Only otherwise is the file read.
    pub fn find(settings: &Settings, config: &Config) -> Result<Option<InitialRoot>, Failure> {
        let is_due = is_founding(config) || config.founding && config.data_dir.join(MARKER).exists();
        let Some(file) = settings.value(INITIAL_ROOT_HASH_FILE).filter(|_| is_due) else { return Ok(None) };
        let refuse = |why: &dyn std::fmt::Display| {
            Failure::new(format_args!("{}: {}: {why}", file.cite(), file.text))
                .next("name the root.hash that `althing init` writes, or another file with one bcrypt hash")
        };
        let text = report::input::read_text_file(Path::new(&file.text), FILE_BYTES_MAX)
            .map_err(|error| refuse(&error))?;
        let hash = serving::login::decode_hash(&BASE64_STANDARD.encode(text.trim()));
        Ok(Some(InitialRoot(Secret(hash.map_err(|_| refuse(&"it is not a bcrypt hash"))?))))
    }

    /// Returns once authentication is on, or is the operator's to decide.
    pub async fn finish(&self, context: &Context, follows_restore: bool) {
        loop {
            match self.advance(context, follows_restore).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(failure) => {
                    tracing::warn!("cannot turn authentication on yet: {failure}");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns whether nothing is left to do.
    async fn advance(&self, context: &Context, follows_restore: bool) -> Result<bool, Failure> {
        let store = context.keyspaces.default_store();
        store.read_barrier(TIMEOUT).await.map_err(Failure::new)?;
        let reader = store.reader().by(Caller::Server);
        // The users first: whatever a client has changed in them came after the secret.
        let users = reader.users().map_err(Failure::new)?;
        let was_ever_on = reader.token_secret().map_err(Failure::new)?.is_some();
        let accounts = Accounts { was_ever_on, is_read_only: context.keyspaces.is_read_only(), users };
        let token_secret = Secret(rand::random::<[u8; 32]>().to_vec().into());
        match next_step(&accounts, &self.0, token_secret, follows_restore) {
            Step::Done => Ok(true),
            Step::InUse => {
                tracing::warn!(
                    "--{INITIAL_ROOT_HASH_FILE} has no effect: the cluster has users, and authentication is off"
                );
                Ok(true)
            }
            Step::Propose(changes) => {
                for change in changes {
                    // A refusal means that another member was faster. The next reading tells.
                    store
                        .propose(Command::Auth(change).by(Caller::Nobody), TIMEOUT)
                        .await
                        .map_err(Failure::new)?;
                }
                Ok(false)
            }
        }
    }
}

/// A restored backup that had authentication off may have a `root` whose password nobody has ever needed, so that is replaced.
fn next_step(accounts: &Accounts, hash: &Secret, token_secret: Secret, follows_restore: bool) -> Step {
    if accounts.was_ever_on || accounts.is_read_only {
        return Step::Done;
    }
    if !follows_restore && accounts.users.iter().any(|(name, _)| name != ROOT) {
        return Step::InUse;
    }
    let name = || ROOT.to_owned();
    let add = AuthChange::UserAdd { name: name(), password: Some(hash.clone()) };
    let mut changes =
        match accounts.users.iter().find(|(name, _)| name == ROOT).map(|(_, root)| &root.password) {
            None => vec![add],
            // A user that was added without a password cannot get one.
            Some(None) => vec![AuthChange::UserDelete { name: name() }, add],
            Some(Some(old)) if follows_restore && old != hash => {
                vec![AuthChange::UserChangePassword { name: name(), password: hash.clone() }]
            }
            Some(Some(_)) => Vec::new(),
        };
    changes.extend([
        AuthChange::RoleAdd { name: name() },
        AuthChange::UserGrantRole { user: name(), role: name() },
        AuthChange::Enable { token_secret },
    ]);
    Step::Propose(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `users` are `NAME:HASH`, or `NAME` without a password. The setting's hash is `new`.
    fn step(users: &str, was_ever_on: bool, follows_restore: bool) -> String {
        let secret = |text: &str| Secret(text.to_owned().into());
        let user = |text: &str| {
            let (name, hash) = text.split_once(':').map_or((text, None), |(name, hash)| (name, Some(hash)));
            (name.to_owned(), User { password: hash.map(secret), ..User::default() })
        };
        let accounts = Accounts {
            was_ever_on,
            is_read_only: false,
            users: users.split_whitespace().map(user).collect(),
        };
        let word = |change: &AuthChange| format!("{change:?}").split(' ').next().unwrap().to_owned();
        match next_step(&accounts, &secret("new"), secret("tokens"), follows_restore) {
            Step::Propose(changes) => changes.iter().map(word).collect::<Vec<_>>().join(" "),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn only_a_cluster_that_no_operator_has_set_up_is_changed() {
        for (users, was_ever_on, follows_restore, expected) in [
            ("", false, false, "UserAdd RoleAdd UserGrantRole Enable"),
            ("root:new", false, false, "RoleAdd UserGrantRole Enable"),
            ("root:another-members", false, false, "RoleAdd UserGrantRole Enable"),
            ("ann:a", false, false, "InUse"),
            ("root:changed", true, false, "Done"),
            ("", true, false, "Done"),
            ("ann:a root:backups", true, true, "Done"),
            ("ann:a", false, true, "UserAdd RoleAdd UserGrantRole Enable"),
            ("ann:a root:unused", false, true, "UserChangePassword RoleAdd UserGrantRole Enable"),
            ("root", false, true, "UserDelete UserAdd RoleAdd UserGrantRole Enable"),
        ] {
            assert_eq!(step(users, was_ever_on, follows_restore), expected, "{users}");
        }
    }
}
