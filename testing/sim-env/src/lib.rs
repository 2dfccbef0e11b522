//! A deterministic environment for real programs.
