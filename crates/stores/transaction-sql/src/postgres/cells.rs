//! PostgreSQL's results as JSON. Types with a JSON form of their own are read in binary, which no session setting changes;
//! all others arrive as the server's text.

use std::error::Error;

use bytes::Buf;
use fallible_iterator::FallibleIterator;
use postgres_protocol::types::{self as binary, ArrayValues};
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::raw_json::{Json, Shape};

use super::types::{Form, SqlType};
use crate::parameter::Document;
use crate::rows::{array, base64_value, bytes_value, float_value};

type Converted<T> = Result<T, Box<dyn Error + Sync + Send>>;

const MICROS_PER_DAY: i64 = 86_400_000_000;

/// One value of a result.
pub fn cell(of: &SqlType, raw: Option<&[u8]>) -> Result<Json, BranchError> {
    match raw {
        Some(raw) if of.is_array && of.form != Form::Other => whole_array(of.form, raw),
        _ => scalar(of.form, raw),
    }
    .map_err(rejected)
}

fn rejected(error: Box<dyn Error + Sync + Send>) -> BranchError {
    BranchError::new(ErrorKind::Rejected, error)
}

fn scalar(form: Form, raw: Option<&[u8]>) -> Converted<Json> {
    let Some(raw) = raw else { return Ok(Json::default()) };
    Ok(match form {
        Form::Void => Json::default(),
        Form::Bool => Json::of(&binary::bool_from_sql(raw)?),
        Form::Int2 => Json::of(&binary::int2_from_sql(raw)?),
        Form::Int4 => Json::of(&binary::int4_from_sql(raw)?),
        Form::Int8 => Json::of(&binary::int8_from_sql(raw)?),
        Form::Oid => Json::of(&binary::oid_from_sql(raw)?),
        Form::Float4 => float_value(binary::float4_from_sql(raw)?),
        Form::Float8 => float_value(binary::float8_from_sql(raw)?),
        Form::Numeric => Json::of(&numeric(raw)?),
        // Bound again as a string, a backslash would start an escape.
        Form::Bytes if raw.contains(&b'\\') => base64_value(raw),
        Form::Bytes | Form::Text | Form::Other => bytes_value(raw)?,
        Form::Json => document(raw)?,
        // The first byte is the format's version.
        Form::Jsonb => document(raw.get(1..).unwrap_or_default())?,
        Form::Uuid => Json::of(&uuid(raw.try_into()?)),
        Form::Date => Json::of(&date(binary::date_from_sql(raw)?, "")),
        Form::Timestamp => Json::of(&timestamp(binary::timestamp_from_sql(raw)?, "")),
        Form::Timestamptz => Json::of(&timestamp(binary::timestamp_from_sql(raw)?, "Z")),
    })
}

fn document(raw: &[u8]) -> Converted<Json> {
    let json: Json = serde_json::from_slice(raw)?;
    let is_ambiguous = json.shape() == Shape::Null || Document::inside(&json).is_some();
    Ok(if is_ambiguous { Json::of(&Document { json }) } else { json })
}

fn whole_array(form: Form, raw: &[u8]) -> Converted<Json> {
    let parsed = binary::array_from_sql(raw)?;
    let lengths: Vec<i32> = parsed.dimensions().map(|dimension| Ok(dimension.len)).collect()?;
    if lengths.len() > form.dimensions_max() {
        return Err("the array has too many dimensions for JSON; cast it with ::text".into());
    }
    nested(form, if lengths.is_empty() { &[0] } else { &lengths }, &mut parsed.values())
}

fn nested(form: Form, lengths: &[i32], values: &mut ArrayValues<'_>) -> Converted<Json> {
    match lengths {
        [] => scalar(form, values.next()?.ok_or("the array is truncated")?),
        [length, inner @ ..] => {
            Ok(array((0..*length).map(|_| nested(form, inner, values).map_err(rejected)))?)
        }
    }
}

/// Decimal text, so that no digit is lost. The wire format is a header and digits in base 10,000.
fn numeric(mut raw: &[u8]) -> Converted<String> {
    let (count, weight) = (raw.try_get_u16()?, i32::from(raw.try_get_i16()?));
    let (sign, scale) = (raw.try_get_u16()?, raw.try_get_u16()?);
    let digits = (0..count).map(|_| raw.try_get_u16()).collect::<Result<Vec<_>, _>>()?;
    let group = |place: i32| {
        let digit = usize::try_from(place).ok().and_then(|place| digits.get(place));
        format!("{:04}", digit.copied().unwrap_or_default())
    };
    let sign = match sign {
        0x0000 => "",
        0x4000 => "-",
        0xD000 => return Ok("Infinity".to_owned()),
        0xF000 => return Ok("-Infinity".to_owned()),
        _ => return Ok("NaN".to_owned()),
    };
    let whole: String = (0..=weight).map(group).collect();
    let whole = Some(whole.trim_start_matches('0')).filter(|whole| !whole.is_empty()).unwrap_or("0");
    let mut fraction: String = (weight + 1..).take(usize::from(scale).div_ceil(4)).map(group).collect();
    fraction.truncate(scale.into());
    let point = if fraction.is_empty() { "" } else { "." };
    Ok(format!("{sign}{whole}{point}{fraction}"))
}

fn uuid(raw: [u8; 16]) -> String {
    let hex = format!("{:032x}", u128::from_be_bytes(raw));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// From days since 2000-01-01. Counts in 400-year eras whose years start on 1 March, so that the leap day comes last.
fn date(days: i32, time: &str) -> String {
    match days {
        i32::MAX => return "infinity".to_owned(),
        i32::MIN => return "-infinity".to_owned(),
        _ => {}
    }
    let since_march = i64::from(days) - 60;
    let (era, day_of_era) = (since_march.div_euclid(146_097), since_march.rem_euclid(146_097));
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let months_since_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * months_since_march + 2) / 5 + 1;
    let month = (months_since_march + 2) % 12 + 1;
    let year = 2000 + era * 400 + year_of_era + i64::from(month <= 2);
    let (year, suffix) = if year > 0 { (year, "") } else { (1 - year, " BC") };
    format!("{year:04}-{month:02}-{day:02}{time}{suffix}")
}

/// From microseconds since 2000-01-01.
fn timestamp(micros: i64, zone: &str) -> String {
    match micros {
        i64::MAX => return "infinity".to_owned(),
        i64::MIN => return "-infinity".to_owned(),
        _ => {}
    }
    let of_day = micros.rem_euclid(MICROS_PER_DAY);
    let (seconds, fraction) = (of_day / 1_000_000, of_day % 1_000_000);
    let time =
        format!("T{:02}:{:02}:{:02}.{fraction:06}{zone}", seconds / 3600, seconds / 60 % 60, seconds % 60);
    date(micros.div_euclid(MICROS_PER_DAY) as i32, &time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numerics_keep_every_digit() {
        let text =
            |words: &[u16]| numeric(&words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<_>>());
        assert_eq!(text(&[3, 1, 0x4000, 2, 12, 345, 5000]).unwrap(), "-120345.50");
        assert_eq!(text(&[1, 0xFFFE, 0, 6, 1200]).unwrap(), "0.000012");
        assert_eq!(text(&[1, 2, 0, 0, 1]).unwrap(), "100000000");
        assert_eq!(text(&[0, 0, 0, 0]).unwrap(), "0");
        assert!(text(&[2, 0, 0, 0, 1]).is_err());
    }

    #[test]
    fn dates_count_from_2000_in_both_directions() {
        assert_eq!(
            [0, 59, 60, -10_957].map(|days| date(days, "")),
            ["2000-01-01", "2000-02-29", "2000-03-01", "1970-01-01"]
        );
        assert_eq!(date(-730_120, ""), "0001-12-31 BC");
        assert_eq!(timestamp(-1, "Z"), "1999-12-31T23:59:59.999999Z");
    }
}
