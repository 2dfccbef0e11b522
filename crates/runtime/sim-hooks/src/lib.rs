//! What the server's code needs to run under simulation: knobs, marks, planted bugs, and statics for each simulated process.
//!
//! | hook | in a simulation | in a release |
//! |---|---|---|
//! | [`knob!`] | a limit or an interval that a seed may make tiny | a constant |
//! | [`reached!`] | marks a rare state, so that a campaign can list the states that it missed | nothing |
//! | [`bugs!`], [`planted!`] | a known bug, which a checker must catch | nothing |
//! | [`buggify`] | the buggify points that the seed enables | none |
//! | [`is_failing`] | a peer call or a route that a fault makes fail | `false` |
//! | [`process_local!`] | a static for each simulated process | a static |
//!
//! Clocks, randomness, files, sockets and threads need nothing here: `sim-env` replaces them when a simulator is linked.

#[cfg(not(development))]
mod release;
#[cfg(development)]
pub mod simulated;

#[cfg(not(development))]
pub use release::{Knob, buggify, is_failing, is_simulated};
#[cfg(development)]
pub use simulated::{Knob, buggify, is_failing, is_simulated};
pub use types::planted;

/// A kind of request that a fault can make fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Request {
    /// A method of the RPC between members.
    PeerCall,
    /// An HTTP route for operators.
    AdminRoute,
}
