//! What the crate promises, told as stories.

use crate::byzantine;

mod bank;
mod checkpoints;
mod conformance;
mod hostile;
mod machine;
mod normal;
mod recovery;
mod requests;
mod view_changes;
mod weather;
mod world;
