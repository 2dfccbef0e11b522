//! What the coordinator needs to know of PostgreSQL's types.

use postgres_types::{Kind, Type};
use transaction_contract::participant::BranchError;

use super::wire::{Wire, literal};

/// How a value, or an array's element, is converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Void,
    Bool,
    Int2,
    Int4,
    Int8,
    Oid,
    Float4,
    Float8,
    Numeric,
    Bytes,
    Json,
    Jsonb,
    Uuid,
    Date,
    Timestamp,
    Timestamptz,
    /// Its binary form is its text.
    Text,
    /// Only the server can print it.
    Other,
}

#[derive(Clone, Debug)]
pub struct SqlType {
    /// As a cast would spell it.
    pub name: String,
    pub form: Form,
    pub is_array: bool,
}

impl Form {
    /// In an array of documents, a nested JSON array is a document.
    pub fn dimensions_max(self) -> usize {
        if matches!(self, Form::Json | Form::Jsonb) { 1 } else { 6 }
    }

    fn of(built_in: &Type) -> Form {
        match *built_in {
            Type::VOID => Form::Void,
            Type::BOOL => Form::Bool,
            Type::INT2 => Form::Int2,
            Type::INT4 => Form::Int4,
            Type::INT8 => Form::Int8,
            Type::OID => Form::Oid,
            Type::FLOAT4 => Form::Float4,
            Type::FLOAT8 => Form::Float8,
            Type::NUMERIC => Form::Numeric,
            Type::BYTEA => Form::Bytes,
            Type::JSON => Form::Json,
            Type::JSONB => Form::Jsonb,
            Type::UUID => Form::Uuid,
            Type::DATE => Form::Date,
            Type::TIMESTAMP => Form::Timestamp,
            Type::TIMESTAMPTZ => Form::Timestamptz,
            Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME => Form::Text,
            _ => Form::Other,
        }
    }
}

impl SqlType {
    pub fn built_in(oid: u32) -> Option<SqlType> {
        let known = Type::from_oid(oid)?;
        let (element, is_array) = match known.kind() {
            Kind::Array(element) => (element, true),
            _ => (&known, false),
        };
        let name = if *element == Type::CHAR { "\"char\"" } else { element.name() };
        Some(SqlType {
            name: format!("{name}{}", if is_array { "[]" } else { "" }),
            form: Form::of(element),
            is_array,
        })
    }

    /// Follows domains and arrays in the server's catalog down to the type of the values.
    pub async fn look_up(wire: &mut Wire, oid: u32) -> Result<SqlType, BranchError> {
        let [name, inner, is_array, is_text] = wire
            .row(&format!(
                "SELECT oid::regtype, CASE WHEN typtype = 'd' THEN typbasetype WHEN typcategory = 'A' THEN typelem END, \
                 typtype <> 'd' AND typcategory = 'A', typtype = 'e' OR typname = 'citext' FROM pg_catalog.pg_type WHERE oid = {oid}"
            ))
            .await?;
        let Ok(inner) = inner.parse() else {
            return Ok(SqlType {
                name,
                form: if is_text == "t" { Form::Text } else { Form::Other },
                is_array: false,
            });
        };
        let inner = match SqlType::built_in(inner) {
            Some(inner) => inner,
            None => Box::pin(SqlType::look_up(wire, inner)).await?,
        };
        let form = if is_array == "t" && inner.is_array { Form::Other } else { inner.form };
        Ok(SqlType { name, form, is_array: is_array == "t" || inner.is_array })
    }
}

/// The type that a parameter names, if there is one. The names that also work in MySQL need no query.
pub async fn oid_of(wire: &mut Wire, name: &str) -> Result<Option<u32>, BranchError> {
    let known = match name.to_ascii_lowercase().as_str() {
        "text" => Type::TEXT,
        "integer" | "int4" => Type::INT4,
        "bigint" | "int8" => Type::INT8,
        "decimal" | "numeric" => Type::NUMERIC,
        "double" => Type::FLOAT8,
        "boolean" => Type::BOOL,
        "bytes" => Type::BYTEA,
        "json" => Type::JSON,
        "jsonb" => Type::JSONB,
        "timestamp" | "datetime" => Type::TIMESTAMP,
        "timestamptz" => Type::TIMESTAMPTZ,
        _ => {
            let [oid] = wire.row(&format!("SELECT to_regtype({})::oid", literal(name))).await?;
            return Ok(oid.parse().ok());
        }
    };
    Ok(Some(known.oid()))
}
