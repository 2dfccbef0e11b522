//! Runs the conformance suite that every protocol must pass.

consensus::conformance_suite!(crate::MultiPaxos);
