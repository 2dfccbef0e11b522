//! JSON values as parameters of MySQL and MariaDB.
//!
//! The driver can send neither a DECIMAL nor a binary string. These travel as text, and their placeholders are wrapped in a conversion.

use mysql_async::Value as Sql;
use transaction_contract::decimal::Decimal;
use transaction_contract::participant::BranchError;
use transaction_contract::raw_json::Shape;
use transaction_contract::xid::hex;

use super::comparison::Use;
use super::flavor::Flavor;
use crate::parameter::{Parameter, inexact, refusal, wrong_count};
use crate::statement::starts_with;
use crate::tokens::{Dialect, Token, tokenize};
use crate::zone::Zoned;

const PRECISION_MAX: usize = 65;

/// A statement that is ready to be sent.
pub struct Bound {
    pub sql: String,
    pub values: Vec<Sql>,
    /// Whether it is known to return no rows.
    pub is_plain_write: bool,
}

/// A value, and what replaces its placeholder.
type Converted = (Sql, Option<String>);

/// The tokens of a statement, in the reading that has the given number of placeholders.
pub fn read(sql: &str, parameter_count: usize) -> Result<Vec<Token<'_>>, BranchError> {
    let count = |tokens: &[Token<'_>]| tokens.iter().filter(|token| token.parameter.is_some()).count();
    let mut readings =
        [Dialect::Mysql, Dialect::MysqlWithoutEscapes].into_iter().map(|dialect| tokenize(sql, dialect));
    let found = readings.find(|tokens| count(tokens) == parameter_count);
    found.ok_or_else(|| wrong_count(count(&tokenize(sql, Dialect::Mysql)), parameter_count))
}

pub fn bind(
    sql: &str,
    tokens: &[Token<'_>],
    parameters: &[Parameter<'_>],
    uses: &[Use],
    flavor: Flavor,
) -> Result<Bound, BranchError> {
    let (mut rewritten, mut copied, mut values) = (String::new(), 0, Vec::new());
    for token in tokens {
        let Some(index) = token.parameter else { continue };
        let (value, wrapped) =
            convert(parameters[index], uses[index], flavor).map_err(|why| refusal(index, why))?;
        values.push(value);
        if let Some(wrapped) = wrapped {
            rewritten.extend([&sql[copied..token.offset], " ", &wrapped]);
            copied = token.offset + token.text.len();
        }
    }
    let is_plain_write = starts_with(sql, &["UPDATE", "INSERT", "DELETE", "REPLACE"])
        && !sql.to_ascii_uppercase().contains("RETURNING");
    Ok(Bound { sql: rewritten + &sql[copied..], values, is_plain_write })
}

impl Bound {
    /// MariaDB's statement that prepares, binds and runs in one step. Text is in hex, so nothing depends on escaping.
    pub fn immediate(&self) -> String {
        let text = |bytes: &[u8]| format!("_utf8mb4 X'{}'", hex(bytes));
        let literals = self.values.iter().map(|value| match value {
            Sql::Bytes(bytes) => text(bytes),
            Sql::Double(double) => format!("{double:e}"),
            other => other.as_sql(false),
        });
        let using = if self.values.is_empty() { "" } else { " USING " };
        format!(
            "EXECUTE IMMEDIATE {}{using}{}",
            text(self.sql.as_bytes()),
            literals.collect::<Vec<_>>().join(", ")
        )
    }
}

fn convert(parameter: Parameter<'_>, used: Use, flavor: Flavor) -> Result<Converted, String> {
    let (shape, text) = (parameter.value.shape(), parameter.text()?);
    if shape == Shape::Null {
        return Ok((Sql::NULL, None));
    }
    if let Some(name) = parameter.base_type() {
        return convert_to(&name, parameter, flavor);
    }
    if used == Use::Timestamp && shape == Shape::String {
        return timestamp(text);
    }
    let is_long = |number: Decimal| number.whole_digits() + number.scale() > f64::DIGITS as usize;
    if used == Use::Unknown && shape == Shape::String && parameter.decimal().is_some_and(is_long) {
        return Err(
            "the server may compare it as a DOUBLE, and lose digits; name its type as decimal or text"
                .to_owned(),
        );
    }
    let number = parameter.decimal().filter(|_| shape == Shape::Number || used == Use::Number);
    match (shape, number, parameter.bytes()) {
        (_, Some(number), _) => (integer(&number).filter(|_| !text.contains('.')))
            .or_else(|| decimal(&number, &text, flavor))
            .or_else(|| double(number.float()))
            .ok_or_else(|| "neither DECIMAL nor DOUBLE can hold it exactly".to_owned()),
        (Shape::Number, ..) => Err("its exponent is out of range".to_owned()),
        (Shape::Bool, ..) => Ok((Sql::from(text == "true"), None)),
        (.., Some(bytes)) => Ok(binary(&bytes?)),
        (Shape::Object, ..) => Ok((parameter.document().into(), None)),
        _ => Ok((text.into(), None)),
    }
}

fn convert_to(name: &str, parameter: Parameter<'_>, flavor: Flavor) -> Result<Converted, String> {
    let (text, number) = (parameter.text()?, parameter.decimal().ok_or("it is not a number"));
    let converted = match name {
        "smallint" | "int" | "integer" | "bigint" | "int2" | "int4" | "int8" => integer(&number?),
        "decimal" | "numeric" => decimal(&number?, &text, flavor),
        "double" | "double precision" | "float" | "float8" => double(number?.float()),
        "real" | "float4" => double(number?.float::<f32>().map(f64::from)),
        "boolean" | "bool" => match text.as_str() {
            "true" | "1" => Some((Sql::Int(1), None)),
            "false" | "0" => Some((Sql::Int(0), None)),
            _ => None,
        },
        "bytes" | "bytea" | "binary" | "varbinary" | "blob" => {
            Some(binary(&parameter.bytes().unwrap_or(Ok(text.into_bytes()))?))
        }
        "json" | "jsonb" => Some((parameter.document().into(), None)),
        // The server reads these from text, and a CAST would turn a malformed one into NULL.
        "text" | "char" | "varchar" | "uuid" | "date" | "time" => Some((text.into(), None)),
        "timestamp" | "timestamptz" | "datetime" => Some(timestamp(text)?),
        _ => {
            return Err(format!(
                "there is no type {name}; use text, bigint, decimal, real, double, boolean, bytes, json, date, time or timestamp"
            ));
        }
    };
    converted.ok_or_else(|| inexact(name))
}

fn integer(number: &Decimal) -> Option<Converted> {
    let integer = number.integer()?;
    Some((integer.try_into().map(Sql::Int).or(integer.try_into().map(Sql::UInt)).ok()?, None))
}

/// Trailing zeros stay where they fit, as in a literal: they set the scale of a quotient.
fn decimal(number: &Decimal, written: &str, flavor: Flavor) -> Option<Converted> {
    let text = number.plain(PRECISION_MAX).filter(|_| number.scale() <= flavor.scale_max())?;
    let places = written
        .split_once('.')
        .filter(|_| !written.contains(['e', 'E']))
        .map_or(0, |(_, places)| places.len());
    let scale = places.clamp(number.scale(), flavor.scale_max().min(PRECISION_MAX - number.whole_digits()));
    Some((
        text.into(),
        Some(format!("CAST(? AS DECIMAL({},{scale}))", (number.whole_digits() + scale).max(1))),
    ))
}

/// A time with a zone is converted to the session's, in which the server reads and shows all times.
fn timestamp(text: String) -> Result<Converted, String> {
    let Some(zoned) = Zoned::parse(&text) else { return Ok((text.into(), None)) };
    Ok((
        zoned.in_utc()?.into(),
        Some("CONVERT_TZ(CAST(? AS DATETIME(6)), '+00:00', @@session.time_zone)".to_owned()),
    ))
}

fn double(value: Option<f64>) -> Option<Converted> {
    Some((Sql::Double(value?), None))
}

fn binary(bytes: &[u8]) -> Converted {
    (hex(bytes).into(), Some("UNHEX(?)".to_owned()))
}
