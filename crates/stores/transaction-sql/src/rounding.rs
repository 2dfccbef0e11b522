//! Finds the parameters that a column would round. Databases do that without an error.
//!
//! Only plain `INSERT … VALUES` and `UPDATE … SET` are read, and only where the parameter is the value or a term of its sum.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;
use transaction_contract::decimal::Decimal;
use transaction_contract::participant::{Answer, BranchError};

use crate::parameter::{Parameter, inexact, refusal};
use crate::tokens::{Dialect, Token, split, tokenize};

/// How long a table's scales are trusted to accept a value. They are always read again before one is refused.
const CACHE_FOR: Duration = Duration::from_secs(5);

/// Which numbers a column holds without rounding.
#[derive(Clone, Copy)]
pub enum Scale {
    /// So many digits after the point.
    Fixed(usize),
    Real,
    Double,
    /// A date with a time of day, which takes no numbers.
    Timestamp,
}

/// A table's columns in order, each with its scale if it has one.
pub type Scales = Vec<(String, Option<Scale>)>;
pub type ScaleCache = HashMap<String, (Instant, Scales)>;

/// A connection that can describe tables.
pub trait Catalog {
    const DIALECT: Dialect;

    /// `table` is as the statement spells it. One that does not exist has no columns.
    fn scales<'a>(&'a mut self, table: &'a str) -> Answer<'a, Scales>;

    fn cache(&mut self) -> &mut ScaleCache;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Column<'s> {
    Named(&'s str),
    Position(usize),
}

/// Parameters by index, with the column that each goes into.
pub type Stored<'s> = Vec<(usize, Column<'s>)>;

impl Column<'_> {
    pub fn find<'c>(&self, scales: &'c Scales) -> Option<&'c (String, Option<Scale>)> {
        match self {
            Column::Named(wanted) => scales.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)),
            Column::Position(position) => scales.get(*position),
        }
    }
}

/// A table's columns, as they were a few seconds ago at most.
pub async fn recent_scales<C: Catalog>(catalog: &mut C, table: &str) -> Result<Scales, BranchError> {
    catalog.cache().retain(|_, (read_at, _)| read_at.elapsed() < CACHE_FOR);
    if let Some((_, scales)) = catalog.cache().get(table) {
        return Ok(scales.clone());
    }
    let scales = catalog.scales(table).await?;
    catalog.cache().insert(table.to_owned(), (Instant::now(), scales.clone()));
    Ok(scales)
}

/// Refuses a parameter with more digits than its column keeps.
pub async fn check<C: Catalog>(
    catalog: &mut C,
    sql: &str,
    parameters: &[Parameter<'_>],
) -> Result<(), BranchError> {
    let numbers: Vec<Option<Decimal>> = parameters.iter().map(Parameter::decimal).collect();
    let fits_anywhere =
        |number: &Decimal| number.scale() == 0 && number.whole_digits() <= f32::DIGITS as usize;
    if numbers.iter().flatten().all(fits_anywhere) {
        return Ok(());
    }
    let Some((table, stored)) = stored(&tokenize(sql, C::DIALECT)) else { return Ok(()) };
    let first_rounded = |scales: &Scales| {
        stored.iter().find_map(|(index, column)| {
            let (name, scale) = column.find(scales)?;
            let number = numbers.get(*index)?.as_ref()?;
            let why = match (*scale)? {
                Scale::Fixed(places) if number.scale() > places => {
                    format!("it has {} decimal places, and column {name} keeps {places}", number.scale())
                }
                Scale::Real if number.float::<f32>().is_none() => inexact(&format!("column {name}")),
                Scale::Double if number.float::<f64>().is_none() => inexact(&format!("column {name}")),
                _ => return None,
            };
            Some(refusal(
                *index,
                format_args!("{why}; round it first, or give the resource --allow-rounding"),
            ))
        })
    };
    catalog.cache().retain(|_, (read_at, _)| read_at.elapsed() < CACHE_FOR);
    if catalog.cache().get(&table).is_some_and(|(_, scales)| first_rounded(scales).is_none()) {
        return Ok(());
    }
    let scales = catalog.scales(&table).await?;
    let verdict = first_rounded(&scales).map_or(Ok(()), Err);
    catalog.cache().insert(table, (Instant::now(), scales));
    verdict
}

/// The table that a statement writes, and what it stores there.
pub fn stored<'s>(tokens: &[Token<'s>]) -> Option<(String, Stored<'s>)> {
    let (verb, rest) =
        tokens.split_first().filter(|(verb, _)| verb.is_any(&["INSERT", "REPLACE", "UPDATE"]))?;
    let rest = &rest[rest.iter().position(|token| !token.is_any(&["INTO", "IGNORE", "ONLY"]))?..];
    let (table, rest) = match rest {
        [schema, dot, name, rest @ ..] if dot.is(".") && schema.is_name() && name.is_name() => {
            (format!("{}.{}", schema.text, name.text), rest)
        }
        [name, rest @ ..] if name.is_name() => (name.text.to_owned(), rest),
        _ => return None,
    };
    let mut clauses = split(rest, &["SET", "UPDATE"]);
    let head = clauses.next()?;
    if verb.is("UPDATE") && head.iter().any(|token| token.is_any(&[",", "JOIN"])) {
        return None;
    }
    let mut stored = inserted(head).unwrap_or_default();
    for clause in clauses {
        for assignment in
            split(split(clause, &["WHERE", "FROM", "ORDER", "LIMIT", "RETURNING", ";"]).next()?, &[","])
        {
            if let [[.., name], value] = split(assignment, &["="]).collect::<Vec<_>>()[..] {
                stored.extend(terms(value, named(name)));
            }
        }
    }
    (!stored.is_empty()).then_some((table, stored))
}

/// Reads `(COLUMNS) VALUES (ROW), …`.
fn inserted<'s>(tokens: &[Token<'s>]) -> Option<Stored<'s>> {
    let mut parts = split(tokens, &["VALUES"]);
    let (head, rows) = (parts.next()?, parts.next()?);
    let names = head.iter().skip_while(|token| !token.is("(")).filter(|token| token.is_name());
    let names: Vec<Column<'s>> = names.map(named).collect();
    let mut stored = Vec::new();
    for row in split(split(rows, &["ON", "AS", "RETURNING", ";"]).next()?, &[","]) {
        let [open, values @ .., _] = row else { return None };
        for (position, value) in split(values, &[","]).enumerate().filter(|_| open.is("(")) {
            stored.extend(terms(value, names.get(position).copied().unwrap_or(Column::Position(position))));
        }
    }
    Some(stored)
}

/// The parameters that are whole terms of a sum.
fn terms<'s>(value: &[Token<'s>], column: Column<'s>) -> Stored<'s> {
    let lone = split(value, &["+", "-"]).filter_map(|term| match term {
        [only] => only.parameter,
        [first, colon, _, cast] if colon.is(":") && cast.is_any(&["NUMERIC", "DECIMAL"]) => first.parameter,
        _ => None,
    });
    lone.map(|index| (index, column)).collect()
}

pub fn named<'s>(token: &Token<'s>) -> Column<'s> {
    Column::Named(token.text.trim_matches(['"', '`']))
}

#[cfg(test)]
mod tests {
    use super::Column::{Named, Position};
    use super::*;

    #[test]
    fn only_values_and_terms_of_sums_are_stored_as_they_are() {
        for (sql, expected) in [
            ("INSERT INTO s.t VALUES (f(?, 1), ?), (?, 2)", vec![(1, Position(1)), (2, Position(0))]),
            (
                "insert s.t (a, `b`) values (1, -?) on duplicate key update a = a + ?",
                vec![(0, Named("b")), (1, Named("a"))],
            ),
            ("UPDATE s.t x SET a = a * ?, x.b = b - ?, c = round(?, 2) WHERE d = ?", vec![(1, Named("b"))]),
        ] {
            assert_eq!(stored(&tokenize(sql, Dialect::Mysql)), Some(("s.t".to_owned(), expected)), "{sql}");
        }
        for sql in
            ["UPDATE t JOIN u SET u.a = ?", "INSERT INTO t SELECT ?", "SELECT ?", "UPDATE", "INSERT t VALUES"]
        {
            assert_eq!(stored(&tokenize(sql, Dialect::Mysql)), None, "{sql}");
        }
    }
}
