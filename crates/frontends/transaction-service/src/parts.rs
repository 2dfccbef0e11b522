//! The parts of an active transaction that other services do. Like the transaction itself, they are only in the leader's memory.
//!
//! ```text
//!   shared ──a joiner's first step──▶ taken ──finish──▶ finished        a commit aborts unless every part is finished
//! ```

use std::collections::BTreeMap;

use service_kit::ApiError;
use sim_hooks::{planted, reached};
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::xid::digest;

const PARTS_MAX: usize = 256;

#[derive(Default)]
pub struct Parts {
    /// By the digest of its secret, so that the time of a lookup tells nothing.
    all: BTreeMap<String, Part>,
    is_closed: bool,
}

#[derive(Default)]
struct Part {
    /// The digest of the name that its joiner has chosen.
    joiner: Option<String>,
    is_finished: bool,
}

/// What a joiner asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Work,
    Finish,
    Abort,
}

impl Parts {
    /// Adds a part, and returns the secret that admits one joiner to it.
    pub fn share(&mut self) -> Result<String, ApiError> {
        if self.is_closed {
            return Err(ApiError::conflict("the transaction's commit has begun"));
        }
        if self.all.len() >= PARTS_MAX {
            return Err(ApiError::invalid(format_args!("a transaction is shared at most {PARTS_MAX} times")));
        }
        let secret = format!("{:032x}", rand::random::<u128>());
        self.all.insert(digest(&secret), Part::default());
        Ok(secret)
    }

    /// Admits a joiner's request. A second joiner is a repeated call, whose work would count twice.
    pub fn admit(&mut self, secret: &str, joiner: &str, intent: Intent) -> Result<(), ApiError> {
        let part = self
            .all
            .get_mut(&digest(secret))
            .ok_or_else(|| ApiError::denied("the transaction has no such part"))?;
        if *part.joiner.get_or_insert_with(|| digest(joiner)) != digest(joiner) {
            return Err(ApiError::conflict(
                "another call has joined this part; share the transaction once for each call",
            ));
        }
        if part.is_finished && intent == Intent::Work {
            return Err(ApiError::conflict("this part is finished"));
        }
        part.is_finished |= intent == Intent::Finish;
        Ok(())
    }

    /// Begins the commit. A part that nobody has joined is unfinished too, since its call may be on the way.
    pub fn close(&mut self) -> Result<(), BranchError> {
        self.is_closed = true;
        planted!(UnfinishedPartCommits => return Ok(()));
        if self.all.values().all(|part| part.is_finished) {
            return Ok(());
        }
        reached!("a commit finds a joined service unfinished");
        Err(BranchError::new(
            ErrorKind::Rejected,
            "it was shared with a service that has not finished its part",
        ))
    }
}
