//! What every protocol promises.

consensus::conformance_suite!(crate::Zab);
