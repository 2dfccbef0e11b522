//! The decision that an empty cluster beside its backups waits for: to restore, or to begin anew.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET` answers with a [`DecisionStatus`].
pub const PATH: &str = "/althing/v1/decision";
/// `POST` ends the wait without a restore.
pub const BEGIN_ANEW_PATH: &str = "/althing/v1/decision/begin-anew";

/// The header by which an operator's command says that it knows of the wait. It grants no right: the login applies as always.
pub const OPERATOR_HEADER: &str = "althing-operator";

/// What every request without that header is told during the wait. Such a request has had no effect.
pub const REFUSAL: &str = "the cluster is empty, and waits for a decision: restore its backups with `althing snapshot restore \
     DESTINATION`, or run `althing begin-anew`";

/// Whether a member waits.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DecisionStatus {
    /// Whether it serves no client, because the cluster began empty beside its backups. It restarts itself after the decision.
    pub is_awaited: bool,
}
