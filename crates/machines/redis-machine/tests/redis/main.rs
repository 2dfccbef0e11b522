//! The machine through its public interface. Redis' own suite (`cargo xtask check redis`) judges what each command answers.

mod bounded_work;
mod caches;
mod claims;
mod clients;
mod collections;
mod determinism;
mod fallback;
mod follow;
mod followers;
mod large_requests;
mod long_scripts;
mod portability;
mod quota;
mod relocation;
mod replica;
mod reshard;
mod reshard_repair;
mod reshard_simulation;
mod scripts;
mod trials;
mod versions;
