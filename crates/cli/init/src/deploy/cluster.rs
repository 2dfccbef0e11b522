//! What a deployment asks of the running cluster.

use std::path::PathBuf;
use std::time::Duration;

use report::failure::Failure;

/// How to reach the cluster of the directory that is deployed. The user's variables may name another.
pub struct Login {
    /// Client URLs.
    pub endpoints: Vec<String>,
    /// The CAs that verify them.
    pub ca_file: PathBuf,
    /// `None` if the operator keeps it elsewhere.
    pub root_password: Option<String>,
}

/// A client of the cluster.
pub trait Cluster {
    /// Whether `root` can log in with the password.
    ///
    /// # Errors
    /// No member says.
    fn accepts_password(&self, login: &Login) -> Result<bool, Failure>;

    /// Whether the member at the endpoints says that it could not start again, as with a broken configuration file.
    ///
    /// # Errors
    /// It does not say.
    fn has_restart_obstacle(&self, login: &Login) -> Result<bool, Failure>;

    /// Waits until every keyspace can do without the member.
    ///
    /// # Errors
    /// That takes longer than `wait`.
    fn await_can_stop(&self, login: &Login, member: &str, wait: Duration) -> Result<(), Failure>;

    /// Waits until one of the endpoints serves clients.
    ///
    /// # Errors
    /// That takes longer than `wait`.
    fn await_serving(&self, login: &Login, wait: Duration) -> Result<(), Failure>;
}
