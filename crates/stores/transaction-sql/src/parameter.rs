//! A statement's parameters, before they take the form of one database.

use std::fmt::Display;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use transaction_contract::decimal::Decimal;
use transaction_contract::operation::Statement;
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::raw_json::{Json, Shape};

use crate::zone::Zoned;

/// A value, and the type that its sender named.
#[derive(Clone, Copy)]
pub struct Parameter<'s> {
    pub value: &'s Json,
    pub type_name: Option<&'s str>,
}

/// Bytes in JSON.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Encoded {
    pub base64: String,
}

/// A JSON document that would otherwise be taken for SQL's NULL, or for this wrapper.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Document {
    #[serde(rename = "$json")]
    pub json: Json,
}

/// The parameters of a statement. Refuses one that does not fit the `decimal(P,S)` that it names.
pub fn parameters(statement: &Statement) -> Result<Vec<Parameter<'_>>, BranchError> {
    let parameters = statement.params.iter().enumerate().map(|(index, value)| {
        let parameter = Parameter { value, type_name: statement.types.get(index).and_then(Option::as_deref) };
        match parameter.fits_precision() {
            Some(false) => Err(refusal(index, inexact(parameter.type_name.unwrap_or_default()))),
            _ => Ok(parameter),
        }
    });
    parameters.collect()
}

/// Refuses the parameter at `index`.
pub fn refusal(index: usize, why: impl Display) -> BranchError {
    BranchError::new(ErrorKind::Rejected, format_args!("parameter {}: {why}", index + 1))
}

pub fn inexact(type_name: &str) -> String {
    format!("{type_name} cannot hold it exactly")
}

pub fn wrong_count(expected: usize, given: usize) -> BranchError {
    BranchError::new(
        ErrorKind::Rejected,
        format_args!("the statement takes {expected} parameters, not {given}"),
    )
}

impl Document {
    /// What is inside `value`, if it is such a wrapper.
    pub fn inside(value: &Json) -> Option<Json> {
        (value.shape() == Shape::Object)
            .then(|| value.read::<Document>())
            .flatten()
            .map(|wrapper| wrapper.json)
    }
}

impl Parameter<'_> {
    /// The named type in lower case, without what follows a bracket.
    pub fn base_type(&self) -> Option<String> {
        Some(self.type_name?.split('(').next()?.trim().to_ascii_lowercase())
    }

    /// A string's content, or the JSON text of anything else.
    pub fn text(&self) -> Result<String, String> {
        match self.value.shape() {
            Shape::String => {
                self.value.read().ok_or_else(|| "the string has an unpaired surrogate".to_owned())
            }
            _ => Ok(self.value.text().to_owned()),
        }
    }

    /// A number, or a string that spells one.
    pub fn decimal(&self) -> Option<Decimal> {
        Decimal::parse(self.value.text().trim_matches('"'))
    }

    /// Whether it is a string that spells a time with a zone.
    pub fn has_zone(&self) -> bool {
        self.value.shape() == Shape::String && self.text().is_ok_and(|text| Zoned::parse(&text).is_some())
    }

    /// The bytes of `{"base64": …}`.
    pub fn bytes(&self) -> Option<Result<Vec<u8>, String>> {
        let Encoded { base64 } = (self.value.shape() == Shape::Object).then(|| self.value.read())??;
        Some(BASE64_STANDARD.decode(base64).map_err(|error| format!("invalid base64: {error}")))
    }

    /// The text of the JSON document that this value is.
    pub fn document(&self) -> String {
        Document::inside(self.value).as_ref().unwrap_or(self.value).text().to_owned()
    }

    fn fits_precision(&self) -> Option<bool> {
        self.base_type().filter(|name| name == "decimal" || name == "numeric")?;
        let sizes = self.type_name?.split_once('(')?.1.strip_suffix(')')?;
        let (precision, scale) = sizes.split_once(',').unwrap_or((sizes, "0"));
        let (precision, scale): (usize, usize) = (precision.trim().parse().ok()?, scale.trim().parse().ok()?);
        let number = self.decimal()?;
        Some(number.scale() <= scale && number.whole_digits() <= precision.saturating_sub(scale))
    }
}
