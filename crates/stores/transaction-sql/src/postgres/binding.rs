//! JSON values as PostgreSQL parameters. They travel as text, which the server parses as the type that the statement needs.

use transaction_contract::raw_json::{Json, Shape};
use transaction_contract::xid::hex;

use super::types::{Form, SqlType};
use crate::parameter::{Parameter, inexact};
use crate::zone::Zoned;

/// The text of a parameter; `None` for NULL.
pub fn bind(parameter: Parameter<'_>, to: &SqlType, allow_rounding: bool) -> Result<Option<String>, String> {
    let text = match parameter.value.shape() {
        Shape::Null => return Ok(None),
        Shape::Array if to.is_array => array(parameter.value, to, allow_rounding, 1)?,
        _ if to.is_array => parameter.text()?,
        _ => scalar(parameter, to, allow_rounding)?,
    };
    if text.contains('\0') {
        return Err("PostgreSQL's text cannot hold the character U+0000".to_owned());
    }
    Ok(Some(text))
}

fn scalar(parameter: Parameter<'_>, to: &SqlType, allow_rounding: bool) -> Result<String, String> {
    let (text, is_named) = (parameter.text()?, parameter.type_name.is_some());
    let is_string = parameter.value.shape() == Shape::String;
    let inexact = || inexact(&to.name);
    let drops_zones = to.form == Form::Timestamp || to.name.trim_end_matches("[]") == "time";
    if drops_zones && Zoned::parse(&text).is_some_and(|zoned| !zoned.is_utc()) {
        return Err(format!("{} would drop its zone; leave that out, or name the type timestamptz", to.name));
    }
    match (to.form, parameter.decimal()) {
        // Unless the type is named, a string is the type's own literal if it can be one.
        (Form::Json | Form::Jsonb, _) if is_string && !is_named && looks_like_document(&text) => Ok(text),
        (Form::Bytes, _) if is_string && !is_named && text.contains('\\') => Ok(text),
        (Form::Json | Form::Jsonb, _) => Ok(parameter.document()),
        (Form::Bytes, _) => Ok(format!("\\x{}", hex(&parameter.bytes().unwrap_or(Ok(text.into_bytes()))?))),
        (Form::Int2 | Form::Int4 | Form::Int8, Some(number)) => {
            Ok(number.integer().ok_or_else(inexact)?.to_string())
        }
        (Form::Float4, Some(number)) if !allow_rounding && number.float::<f32>().is_none() => Err(inexact()),
        (Form::Float8, Some(number)) if !allow_rounding && number.float::<f64>().is_none() => Err(inexact()),
        _ => Ok(text),
    }
}

/// A malformed object or array is for the server to refuse, and must not be stored as a string.
fn looks_like_document(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) || Json::parse(text).is_some()
}

fn array(value: &Json, to: &SqlType, allow_rounding: bool, dimension: usize) -> Result<String, String> {
    let mut literals = Vec::new();
    for value in &value.read::<Vec<Json>>().unwrap_or_default() {
        literals.push(match value.shape() {
            Shape::Null => "NULL".to_owned(),
            Shape::Array if dimension < to.form.dimensions_max() => {
                array(value, to, allow_rounding, dimension + 1)?
            }
            Shape::Array if dimension > 1 => return Err("the array has too many dimensions".to_owned()),
            _ => {
                let text = scalar(Parameter { value, type_name: Some(&to.name) }, to, allow_rounding)?;
                format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
            }
        });
    }
    Ok(format!("{{{}}}", literals.join(",")))
}
