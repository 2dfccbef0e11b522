//! JSON from Prometheus' range queries, CloudWatch's API and Grafana's data frames, and lists of records.
//!
//! Values stay slices of the text: a tree of them would take many times its size.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserializer, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use types::ColdSort;

use crate::builder::{Builder, Timestamp};
use crate::error::{ReadError, quote};
use crate::export::Export;
use crate::numbers::{self, DecimalMark};
use crate::options::Options;
use crate::timestamps::{self, DateOrder};

/// How deep series are searched for. Grafana's query inspector nests them five deep.
const DEPTH_MAX: usize = 8;

type Object<'a> = BTreeMap<String, &'a RawValue>;

/// A title such as `[Report]` is not JSON.
pub fn is_json(text: &str) -> bool {
    let rest = text.trim_start().strip_prefix(['{', '[']);
    rest.is_some_and(|rest| rest.trim_start().starts_with(['"', '{', '[', ']', '}']))
}

/// Reads one document, or several in a row.
pub fn read<'a>(text: &'a str, options: &Options) -> Result<Export<'a>, ReadError> {
    let mut reader = Reader { text, options, builder: Builder::new(text), result_ids: BTreeMap::new() };
    for document in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        reader.search(document?, 0)?;
    }
    let mut export = reader.builder.finish();
    if export.samples().is_empty() {
        return Err(ReadError::File(
            "the JSON has no samples; expected a Prometheus range query, CloudWatch metrics, Grafana data frames, \
             or records with a timestamp and a value".to_owned(),
        ));
    }
    if let Some(column) = &options.column {
        export.select(column)?;
    }
    Ok(export)
}

struct Reader<'a, 'o> {
    text: &'a str,
    options: &'o Options,
    builder: Builder<'a>,
    /// CloudWatch repeats a result's id and label on each page.
    result_ids: BTreeMap<(String, String), u16>,
}

impl<'a> Reader<'a, '_> {
    fn search(&mut self, value: &'a RawValue, depth: usize) -> Result<(), ReadError> {
        match value.get().as_bytes().first() {
            _ if depth > DEPTH_MAX => Ok(()),
            Some(b'[') => for_each(value, |item| self.search(item, depth + 1)),
            Some(b'{') => self.object(&self.parse(value, "an object")?, depth),
            _ => Ok(()),
        }
    }

    fn object(&mut self, object: &Object<'a>, depth: usize) -> Result<(), ReadError> {
        let both = |a: &str, b: &str| object.get(a).copied().zip(object.get(b).copied());
        let is_time = |key: &str| match &self.options.time_column {
            Some(name) => key.eq_ignore_ascii_case(name),
            None => timestamps::is_column_name(key),
        };
        let time_key = object.keys().find(|key| is_time(key));
        if let Some((labels, pairs)) = both("metric", "values") {
            self.prometheus(labels, pairs)
        } else if let Some((times, values)) = both("Timestamps", "Values") {
            let series = self.cloudwatch_series(object)?;
            self.columns(series, times, values)
        } else if let Some((schema, data)) = both("schema", "data") {
            self.grafana(schema, data)
        } else if let Some((_, error)) = both("errorType", "error") {
            Err(ReadError::File(format!("the query failed: {}", string(error))))
        } else if let Some(key) = time_key {
            self.record(object, key)
        } else {
            if object.get("NextToken").is_some_and(|token| token.get() != "null") {
                self.builder
                    .warn("the result has a NextToken: check that the file has all its pages".to_owned());
            }
            object.values().try_for_each(|value| self.search(value, depth + 1))
        }
    }

    fn prometheus(&mut self, labels: &'a RawValue, pairs: &'a RawValue) -> Result<(), ReadError> {
        let labels: Value = self.parse(labels, "a set of labels")?;
        let series = self.builder.series(&labelled(&labels["__name__"], &labels))?;
        for_each(pairs, |pair| {
            let (time, value) = self.parse(pair, "a timestamp and a value")?;
            self.sample(series, time, value)
        })
    }

    fn cloudwatch_series(&mut self, result: &Object<'a>) -> Result<u16, ReadError> {
        let [id, label] = ["Id", "Label"].map(|key| result.get(key).copied().map(string).unwrap_or_default());
        let key = (id, label);
        if let Some(series) = self.result_ids.get(&key) {
            return Ok(*series);
        }
        let series = self.builder.new_series(if key.1.is_empty() { &key.0 } else { &key.1 })?;
        self.result_ids.insert(key, series);
        Ok(series)
    }

    fn grafana(&mut self, schema: &'a RawValue, data: &'a RawValue) -> Result<(), ReadError> {
        let schema: Value = self.parse(schema, "a schema")?;
        let data: Object<'a> = self.parse(data, "a data frame")?;
        let (Some(fields), Some(columns)) = (schema["fields"].as_array(), data.get("values")) else {
            return Ok(());
        };
        let columns: Vec<&RawValue> = self.parse(columns, "a list of columns")?;
        let of_type =
            |kind: &'static str| fields.iter().zip(&columns).filter(move |(field, _)| field["type"] == kind);
        let Some((_, times)) = of_type("time").next() else { return Ok(()) };
        for (field, values) in of_type("number") {
            let series = self.builder.new_series(&labelled(&field["name"], &field["labels"]))?;
            self.columns(series, times, values)?;
        }
        Ok(())
    }

    /// An object such as one of CloudWatch's `Datapoints`: its `value`, or else each number, is a sample.
    fn record(&mut self, record: &Object<'a>, time_key: &str) -> Result<(), ReadError> {
        let Options { column, group_by, .. } = self.options;
        if let Some(missing) = group_by.iter().find(|key| !record.contains_key(*key)) {
            return Err(ReadError::not_found("field", missing, record.keys().map(String::as_str)));
        }
        let is_label = |key: &String| group_by.contains(key) || key == "series" || key == "metric";
        let labels: String =
            record.iter().filter(|(key, _)| is_label(key)).map(|(_, label)| string(label) + " ").collect();
        let mut fields = record.clone();
        if let Some(percentiles) = record.get("ExtendedStatistics") {
            fields.extend(self.parse::<Option<Object<'a>>>(percentiles, "an object")?.unwrap_or_default());
        }
        let chosen = fields.keys().find(|key| key.eq_ignore_ascii_case(column.as_deref().unwrap_or("value")));
        for (key, value) in fields.iter().filter(|(key, _)| *key != time_key && !is_label(key)) {
            if chosen.map_or_else(|| value.get().parse::<f64>().is_ok(), |chosen| chosen == key) {
                let series = self.builder.series(&format!("{labels}{key}"))?;
                self.sample(series, record[time_key], value)?;
            }
        }
        Ok(())
    }

    fn columns(&mut self, series: u16, times: &'a RawValue, values: &'a RawValue) -> Result<(), ReadError> {
        let mut times = self.parse::<Vec<&RawValue>>(times, "a list")?.into_iter();
        let uneven = || ReadError::File("a series has different numbers of timestamps and values".to_owned());
        for_each(values, |value| self.sample(series, times.next().ok_or_else(uneven)?, value))?;
        times.next().map_or(Ok(()), |_| Err(uneven()))
    }

    fn sample(&mut self, series: u16, time: &'a RawValue, value: &'a RawValue) -> Result<(), ReadError> {
        let text = string(time);
        let read = |order| timestamps::parse(&text, self.options.date_order.unwrap_or(order));
        let unix_micros = match (read(DateOrder::DayFirst), read(DateOrder::MonthFirst)) {
            (Some(one), Some(other)) if one == other => one,
            (None, None) => return Err(self.unexpected(time, "a timestamp")),
            _ => return Err(self.unexpected(time, "an ISO date: pass --date-order day-first or month-first")),
        };
        let mark =
            self.options.decimal.filter(|_| value.get().starts_with('"')).unwrap_or(DecimalMark::Point);
        let quantity =
            numbers::quantity(&string(value), mark).ok_or_else(|| self.unexpected(value, "a number"))?;
        let spelling = time.get().trim_matches('"');
        let start = self.offset(spelling);
        self.builder.push(series, &Timestamp { unix_micros, span: start..start + spelling.len() }, quantity)
    }

    fn parse<T: serde::Deserialize<'a>>(&self, value: &'a RawValue, expected: &str) -> Result<T, ReadError> {
        serde_json::from_str(value.get()).map_err(|_| self.unexpected(value, expected))
    }

    fn unexpected(&self, value: &'a RawValue, expected: &str) -> ReadError {
        ReadError::at(
            self.text,
            self.offset(value.get()),
            format!("{} is not {expected}", quote(&string(value))),
        )
    }

    /// Where a slice of the text starts.
    fn offset(&self, slice: &'a str) -> usize {
        slice.as_ptr().addr() - self.text.as_ptr().addr()
    }
}

/// A string's content, or any other value's JSON.
fn string(value: &RawValue) -> String {
    let json = value.get();
    json.starts_with('"')
        .then(|| serde_json::from_str(json).ok())
        .flatten()
        .unwrap_or_else(|| json.to_owned())
}

/// `name{label="value"}`.
fn labelled(name: &Value, labels: &Value) -> String {
    let labels = labels.as_object().into_iter().flatten().filter(|(key, _)| *key != "__name__");
    let mut labels: Vec<String> = labels.map(|(key, value)| format!("{key}={value}")).collect();
    labels.cold_sort();
    match name.as_str() {
        Some(name) if labels.is_empty() => name.to_owned(),
        name => format!("{}{{{}}}", name.unwrap_or_default(), labels.join(",")),
    }
}

/// Visits the items of an array without collecting them.
fn for_each<'a>(
    array: &'a RawValue,
    visit: impl FnMut(&'a RawValue) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    serde_json::Deserializer::from_str(array.get()).deserialize_seq(Items(visit))?
}

struct Items<F>(F);

impl<'a, F: FnMut(&'a RawValue) -> Result<(), ReadError>> Visitor<'a> for Items<F> {
    type Value = Result<(), ReadError>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list of values")
    }

    fn visit_seq<A: SeqAccess<'a>>(mut self, mut items: A) -> Result<Self::Value, A::Error> {
        // The parser would replace our error with its own if we left items unread.
        let mut outcome = Ok(());
        while let Some(item) = items.next_element()? {
            outcome = outcome.and_then(|()| (self.0)(item));
        }
        Ok(outcome)
    }
}
