//! What every protocol must do.

consensus::conformance_suite!(crate::Vsr);
