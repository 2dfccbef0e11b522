//! The conformance suite, which every protocol must pass.

consensus::conformance_suite!(crate::Pbft);
