//! The result of a statement, as clients see it.

use std::fmt::{Display, LowerExp};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use transaction_contract::operation::{Output, Statement};
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::raw_json::Json;

use crate::parameter::Encoded;

const RESULT_BYTES_MAX: usize = 1 << 20;

/// A larger message from a database is refused by its header, unread. A value's binary form can be longer than its JSON.
pub const MESSAGE_BYTES_MAX: usize = 8 * RESULT_BYTES_MAX;

/// Collects rows, up to a limit.
#[derive(Default)]
pub struct Rows {
    columns: Vec<String>,
    types: Vec<String>,
    rows: Vec<Json>,
    bytes: usize,
}

impl Rows {
    /// For columns with these names and types.
    pub fn new(columns: impl Iterator<Item = (String, String)>) -> Rows {
        let (columns, types) = columns.unzip();
        Rows { columns, types, ..Rows::default() }
    }

    pub fn push(
        &mut self,
        cells: impl Iterator<Item = Result<Json, BranchError>>,
    ) -> Result<(), BranchError> {
        let row = array(cells)?;
        self.bytes += row.text().len();
        self.rows.push(row);
        if self.bytes > RESULT_BYTES_MAX { Err(too_large()) } else { Ok(()) }
    }

    /// Checks the row count that the statement demands. `affected` counts for a statement without columns.
    pub fn finish(self, statement: &Statement, affected: u64) -> Result<Output, BranchError> {
        let has_rows = !self.columns.is_empty();
        let count = if has_rows { self.rows.len() as u64 } else { affected };
        if let Some(expected) = statement.rows.filter(|expected| *expected != count) {
            let message = format!("the statement matched {count} rows, not {expected}");
            return Err(BranchError::new(ErrorKind::Rejected, message));
        }
        Ok(Output {
            count: Some(count),
            columns: has_rows.then_some(self.columns),
            types: has_rows.then_some(self.types),
            rows: has_rows.then_some(self.rows),
            ..Output::default()
        })
    }
}

pub fn too_large() -> BranchError {
    BranchError::new(ErrorKind::Rejected, "the result is larger than 1 MiB; add a LIMIT")
}

/// Stops at the first element that takes it beyond the limit of a result.
pub fn array(elements: impl Iterator<Item = Result<Json, BranchError>>) -> Result<Json, BranchError> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for element in elements {
        let element = element?;
        bytes += element.text().len() + 1;
        if bytes > RESULT_BYTES_MAX {
            return Err(too_large());
        }
        all.push(element);
    }
    Ok(Json::of(&all))
}

/// A string if the bytes are UTF-8, else `{"base64": …}`.
pub fn bytes_value(bytes: &[u8]) -> Result<Json, BranchError> {
    if bytes.len() > RESULT_BYTES_MAX {
        return Err(too_large());
    }
    Ok(std::str::from_utf8(bytes).map_or_else(|_| base64_value(bytes), Json::of))
}

pub fn base64_value(bytes: &[u8]) -> Json {
    Json::of(&Encoded { base64: BASE64_STANDARD.encode(bytes) })
}

/// The shortest number that reads back as the same float, or a string for what JSON has no number for.
pub fn float_value(float: impl Copy + Display + LowerExp + Into<f64>) -> Json {
    let wide: f64 = float.into();
    let is_plain = wide.to_bits() == 0 || (1e-5..1e16).contains(&wide.abs());
    let text = if is_plain { float.to_string() } else { format!("{float:e}") };
    Json::parse(&text).unwrap_or_else(|| Json::of(&text))
}
