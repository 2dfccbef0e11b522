//! Runs a branch's first statement in one round trip instead of two.
//!
//! A parameter's text depends on the type that the server infers for it, so a statement is normally described before it is run. If
//! the connection has seen it before, both requests leave together, on the assumption that its description is the same. If the schema
//! has changed it, the result is dropped. The caller then rolls back, which loses nothing, since the statement was the first.

use std::collections::HashMap;
use std::sync::Arc;

use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use transaction_contract::participant::BranchError;

use super::connection::{Description, Results, Signature, queue_run};
use super::wire::{Wire, texts};
use crate::rows::Rows;

const STATEMENTS_MAX: usize = 64;
const SQL_BYTES_MAX: usize = 4096;

/// The last description of each recent statement, with the types that its parameters had named.
#[derive(Default)]
pub struct Descriptions(HashMap<String, (Vec<u32>, Arc<Description>)>);

/// A statement whose parameters have been bound to its last description.
pub struct Speculation<'s> {
    pub sql: &'s str,
    pub oids: &'s [u32],
    pub expected: &'s Description,
    pub texts: &'s [Option<String>],
}

impl Descriptions {
    pub fn get(&self, sql: &str, oids: &[u32]) -> Option<Arc<Description>> {
        self.0.get(sql).filter(|(named, _)| named == oids).map(|(_, description)| description.clone())
    }

    pub fn insert(&mut self, sql: &str, oids: &[u32], description: Arc<Description>) {
        if self.0.len() >= STATEMENTS_MAX {
            self.0.clear();
        }
        if sql.len() <= SQL_BYTES_MAX {
            self.0.insert(sql.to_owned(), (oids.to_vec(), description));
        }
    }
}

impl Speculation<'_> {
    /// Runs the statements of `preamble`, which are ours, and then this one. Returns `None` if the description has changed.
    ///
    /// `take_row` gets the preamble's rows as they arrive, so also if the statement then waits until it is cancelled.
    pub async fn run(
        &self,
        wire: &mut Wire,
        preamble: &[&str],
        mut take_row: impl FnMut([String; 4]) -> Result<(), BranchError>,
    ) -> Result<Option<(Rows, u64)>, BranchError> {
        // All is one request, whose rest the server skips after an error. So the statement cannot run without its BEGIN.
        for sql in preamble {
            frontend::parse("", sql, None, &mut wire.output)?;
            queue_run(wire, &[], &[])?;
        }
        frontend::flush(&mut wire.output);
        frontend::parse("", self.sql, self.oids.iter().copied(), &mut wire.output)?;
        frontend::describe(b'S', "", &mut wire.output)?;
        queue_run(wire, self.texts, &self.expected.formats())?;
        wire.send_sync();

        let (mut signature, mut is_expected) = (Signature::default(), None);
        let mut results = Results::new(self.expected);
        let outcome = wire
            .read_reply(|message| match (is_expected, message) {
                (None, Message::DataRow(row)) => take_row(texts(&row)?),
                (None, message) => {
                    is_expected = signature.take(&message)?.then(|| signature == self.expected.signature);
                    Ok(())
                }
                (Some(true), message) => results.take(&message),
                (Some(false), _) => Ok(()),
            })
            .await;
        match is_expected {
            Some(false) => Ok(None),
            _ => outcome.map(|()| Some(results.finish())),
        }
    }
}
