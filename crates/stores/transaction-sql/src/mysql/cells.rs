//! Results of MySQL and MariaDB as JSON.

use mysql_async::consts::ColumnType::*;
use mysql_async::{Column, Value as Sql};
use transaction_contract::participant::BranchError;
use transaction_contract::raw_json::Json;

use crate::rows::{bytes_value, float_value};

const BINARY_CHARSET: u16 = 63;

/// The type under which a column's values can be bound again. JSON columns are read as text.
pub fn type_name(column: &Column) -> &'static str {
    match column.column_type() {
        MYSQL_TYPE_TINY | MYSQL_TYPE_SHORT | MYSQL_TYPE_INT24 | MYSQL_TYPE_LONG | MYSQL_TYPE_LONGLONG
        | MYSQL_TYPE_YEAR => "bigint",
        MYSQL_TYPE_DECIMAL | MYSQL_TYPE_NEWDECIMAL => "decimal",
        MYSQL_TYPE_FLOAT => "real",
        MYSQL_TYPE_DOUBLE => "double",
        MYSQL_TYPE_DATE => "date",
        MYSQL_TYPE_TIME => "time",
        MYSQL_TYPE_DATETIME | MYSQL_TYPE_TIMESTAMP => "timestamp",
        MYSQL_TYPE_JSON => "text",
        _ if column.character_set() == BINARY_CHARSET => "bytes",
        _ => "text",
    }
}

pub fn cell(value: Sql, column: &Column) -> Result<Json, BranchError> {
    Ok(match value {
        Sql::NULL => Json::default(),
        Sql::Bytes(bytes) => bytes_value(&bytes)?,
        Sql::Int(integer) => Json::of(&integer),
        Sql::UInt(integer) => Json::of(&integer),
        Sql::Float(float) => float_value(float),
        Sql::Double(float) => float_value(float),
        Sql::Date(year, month, day, ..) if column.column_type() == MYSQL_TYPE_DATE => {
            Json::of(&format!("{year:04}-{month:02}-{day:02}"))
        }
        Sql::Date(year, month, day, hour, minute, second, micros) => {
            Json::of(&format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{micros:06}"))
        }
        Sql::Time(is_negative, days, hours, minutes, seconds, micros) => {
            let sign = if is_negative { "-" } else { "" };
            let hours = u64::from(days) * 24 + u64::from(hours);
            Json::of(&format!("{sign}{hours:02}:{minutes:02}:{seconds:02}.{micros:06}"))
        }
    })
}
