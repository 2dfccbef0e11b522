//! The interface between the linearizability search and a data model.

use event_schema::OpId;

/// A history together with the sequential specification that it is checked against.
///
/// Operations are numbered from 0, and so are the keys: the independent parts of the state. The model holds the state that
/// results from the operations applied so far, and the search moves it forward and back.
pub trait Model {
    /// The operations of the history.
    fn operations(&self) -> Vec<ModelOp>;

    /// The number of keys.
    fn key_count(&self) -> usize;

    /// Every key that `op` may read or write. Operations without a common key must commute. An operation with no keys is
    /// left out of the search.
    fn keys(&self, op: usize) -> impl Iterator<Item = u32>;

    /// A key's name in reports.
    fn key_name(&self, key: u32) -> String;

    /// Executes `op` as its given variant (see [`ModelOp::variants`]). Returns false, and changes nothing, if the client
    /// would then have received a different response.
    fn apply(&mut self, op: usize, variant: u8) -> bool;

    /// Reverts the last successful [`apply`](Model::apply) that is not reverted yet.
    fn undo(&mut self);

    /// A digest of the state. Two states with the same digest are treated as equal.
    fn digest(&self) -> u128;

    /// Explains why `stuck` cannot follow `order`, the operations applied so far. `pending` are the answered operations that
    /// are not applied. The state must be the same afterwards.
    fn explain(&mut self, stuck: usize, order: &[usize], pending: impl Iterator<Item = usize>)
    -> Explanation;

    /// Whether the write that was just applied makes some pending response impossible. It only prunes the search.
    fn is_dead_end(&self) -> bool {
        false
    }

    /// Nothing that is applied so far will be reverted, so its undo records can be freed.
    fn commit(&mut self) {}
}

/// What the search needs to know about an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ModelOp {
    /// When the client invoked it.
    pub invoked: u64,
    /// When the client received the response. Without one, it may take effect at any later time, or never.
    pub returned: Option<u64>,
    /// Whether its response shows that it changed nothing.
    pub is_read: bool,
    /// The number of ways in which it may execute in one state: 1, unless it is unanswered and the model cannot tell.
    pub variants: u8,
    /// Its position in the order, if the system reported one (a revision, a zxid). A hint: it never affects the verdict.
    pub position: Option<i64>,
    /// An earlier unanswered operation that is interchangeable with this unanswered one, and is therefore applied first.
    pub after: Option<usize>,
}

impl ModelOp {
    /// An operation that may write, with one variant and no hints.
    pub fn new(invoked: u64, returned: Option<u64>) -> ModelOp {
        ModelOp { invoked, returned, is_read: false, variants: 1, position: None, after: None }
    }
}

/// Why an operation cannot come next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The response that the model allows.
    pub expected: String,
    /// The response in the history.
    pub found: String,
    /// The operations that show it, the offender first.
    pub ops: Vec<OpId>,
}
