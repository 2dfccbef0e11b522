//! A participant of two-phase and three-phase commit, as an HTTP service.
//!
//! ```text
//! New ──prepare, can-commit──▶ Prepared ──pre-commit──▶ PreCommitted      (only 3PC has pre-commit)
//!  └──abort──▶ Aborted            └────────────┬─────────────┘
//!                                commit──▶ Committed, or abort──▶ Aborted
//! ```
//!
//! The states are in memory here. A real participant stores each one durably, with its work, before it answers.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{self, Path};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use serde::Deserialize;
use tokio::sync::Mutex;

pub struct Participant {
    name: &'static str,
    branches: Mutex<HashMap<String, State>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    New,
    /// It has voted yes, and may no longer decide alone.
    Prepared,
    /// It knows that all have voted yes.
    PreCommitted,
    Committed,
    Aborted,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Step {
    Prepare,
    CanCommit,
    PreCommit,
    Commit,
    Abort,
}

#[derive(Deserialize)]
struct Call {
    branch: String,
}

impl State {
    /// Returns the next state, or `None` to refuse the step. Steps can arrive twice, and late.
    fn after(self, step: Step) -> Option<State> {
        use State::{Aborted, Committed, New, PreCommitted, Prepared};
        match (self, step) {
            (Committed, Step::Abort) => None,
            // An abort can overtake the request to vote. It is remembered, so that the vote is no.
            (_, Step::Abort) => Some(Aborted),
            (Aborted, _) | (New, Step::PreCommit | Step::Commit) => None,
            // A real participant reserves the seat or room here, and refuses if it cannot.
            (New, Step::Prepare | Step::CanCommit) => Some(Prepared),
            (Prepared, Step::PreCommit) => Some(PreCommitted),
            (_, Step::Commit) => Some(Committed),
            (_, Step::Prepare | Step::CanCommit | Step::PreCommit) => Some(self),
        }
    }
}

impl Participant {
    pub fn new(name: &'static str) -> Arc<Participant> {
        Arc::new(Participant { name, branches: Mutex::default() })
    }

    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().route("/{step}", post(take_step)).with_state(Arc::clone(self))
    }

    /// The state of each branch that it has heard of.
    pub async fn states(&self) -> Vec<State> {
        self.branches.lock().await.values().copied().collect()
    }
}

async fn take_step(
    extract::State(participant): extract::State<Arc<Participant>>,
    Path(step): Path<Step>,
    Json(call): Json<Call>,
) -> StatusCode {
    let mut branches = participant.branches.lock().await;
    let state = branches.entry(call.branch).or_insert(State::New);
    let Some(next) = state.after(step) else {
        println!("{} refuses {step:?}: it is {state:?}", participant.name);
        return StatusCode::CONFLICT;
    };
    println!("{} gets {step:?}: {state:?} -> {next:?}", participant.name);
    *state = next;
    StatusCode::OK
}
