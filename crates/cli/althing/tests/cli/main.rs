//! The program as people start it: real processes on loopback, one server or a whole `dev` cluster.
#![allow(clippy::unwrap_used)] // a helper of a test fails as the test does

mod admin;
mod alerts;
mod backups;
mod check;
mod commands;
mod demo;
mod detect;
mod dev;
mod development_build;
mod extension;
mod first_start;
mod imports;
mod init;
mod invariants;
mod keyspace_operations;
mod keyspace_update;
mod keyspace_users;
mod lock;
mod members;
mod mirror;
mod outbox;
mod port_reports;
mod process;
mod reference;
mod resharding;
mod routes;
mod sagas;
mod secrets;
mod serve;
mod services;
mod settings;
mod system;
mod transports;
