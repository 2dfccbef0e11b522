//! The engine below a node's store.

use node::StateEngine;

/// The machine does not know its engine's type. A node always opens it on a [`StateEngine`].
pub(crate) fn state_engine(reader: &etcd_machine::Reader) -> &StateEngine {
    reader.engine().downcast_ref().expect("a node's store is on a state engine")
}
