//! Finds out how the server will use a string parameter, from what it is compared with or stored in.
//!
//! A string that meets a DECIMAL in `IN` or `BETWEEN` is compared as a DOUBLE, and one that meets a DATETIME loses its zone. Binding
//! every string of digits as a number would be as wrong, because `'007'` would then match `'7'`. So the column's type decides.

use std::ops::Range;

use transaction_contract::participant::BranchError;
use transaction_contract::raw_json::Shape;

use super::arithmetic::{CHOICES, Groups, NUMERIC_FUNCTIONS, OPERATORS};
use crate::parameter::Parameter;
use crate::rounding::{Catalog, Scale, Scales, named, recent_scales, stored};
use crate::tokens::{Token, split};

const COMPARATORS: [&str; 4] = ["=", "<", ">", "!"];
/// These compare their arguments with each other.
const COMPARING_FUNCTIONS: [&str; 4] = ["FIELD", "GREATEST", "LEAST", "NULLIF"];
/// No operand reaches across these, and none of them is a table's alias.
const BOUNDARIES: [&str; 36] = [
    ",",
    ";",
    "AND",
    "AS",
    "BETWEEN",
    "BY",
    "CROSS",
    "ELSE",
    "FOR",
    "FROM",
    "GROUP",
    "HAVING",
    "IN",
    "INNER",
    "IS",
    "JOIN",
    "LEFT",
    "LIMIT",
    "NOT",
    "ON",
    "OR",
    "ORDER",
    "RETURNING",
    "RIGHT",
    "SELECT",
    "SET",
    "THEN",
    "UNION",
    "UPDATE",
    "USING",
    "VALUES",
    "WHEN",
    "WHERE",
    "XOR",
    "&",
    "|",
];
/// Bounds on the work for one statement.
const DEPTH_MAX: usize = 8;
const OPERAND_TOKENS_MAX: usize = 64;
const TABLES_MAX: usize = 16;

/// What a parameter is to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Nothing converts it inexactly.
    Plain,
    Number,
    Timestamp,
    /// It is in a list or a range, beside something whose type cannot be told.
    Unknown,
}

struct Table<'s> {
    /// As the statement spells it.
    name: String,
    /// What qualifies its columns.
    alias: Token<'s>,
    scales: Scales,
}

/// One for each parameter. The catalog is read only for a string without a type that spells a number, or a time with a zone.
pub async fn uses(
    catalog: &mut impl Catalog,
    tokens: &[Token<'_>],
    parameters: &[Parameter<'_>],
) -> Result<Vec<Use>, BranchError> {
    let is_in_doubt = |it: &Parameter<'_>| {
        it.type_name.is_none()
            && it.value.shape() == Shape::String
            && (it.decimal().is_some() || it.has_zone())
    };
    let mut uses = vec![Use::Plain; parameters.len()];
    if !parameters.iter().any(is_in_doubt) {
        return Ok(uses);
    }
    let (groups, mut tables) = (Groups::new(tokens), tables(tokens));
    for table in &mut tables {
        table.scales = recent_scales(catalog, &table.name).await?;
    }
    let mut known = None;
    for (at, token) in tokens.iter().enumerate() {
        if let Some(index) = token.parameter.filter(|index| is_in_doubt(&parameters[*index])) {
            uses[index] = use_at(&groups, &tables, at, &mut known);
        }
    }
    if let Some((name, columns)) = stored(tokens)
        && let Some(table) = tables.iter().find(|table| table.name == name)
    {
        for (index, column) in columns {
            if matches!(column.find(&table.scales), Some((_, Some(Scale::Timestamp))))
                && uses[index] == Use::Plain
            {
                uses[index] = Use::Timestamp;
            }
        }
    }
    Ok(uses)
}

/// `known` remembers the last subject, which all elements of a list share.
fn use_at(
    groups: &Groups<'_>,
    tables: &[Table<'_>],
    at: usize,
    known: &mut Option<(Range<usize>, Use)>,
) -> Use {
    if groups.is_operand(at) {
        return Use::Number;
    }
    let Some((subject, is_list)) = subject(groups, at) else { return Use::Plain };
    known.take_if(|(last, _)| *last != subject);
    match known.get_or_insert_with(|| (subject.clone(), use_of_any(&groups.tokens[subject], tables, 0))).1 {
        Use::Unknown if !is_list => Use::Plain,
        used => used,
    }
}

/// The expressions that the placeholder is compared with, and whether that is more than a comparison of two values.
fn subject(groups: &Groups<'_>, at: usize) -> Option<(Range<usize>, bool)> {
    let tokens = groups.tokens;
    let is = |at: usize, words: &[&str]| tokens.get(at).is_some_and(|token| token.is_any(words));
    let left_of =
        |keyword: usize| operand_before(groups, keyword - usize::from(is(keyword.wrapping_sub(1), &["NOT"])));
    let (before, after) = (at.wrapping_sub(1), at + 1);
    if is(before, &["BETWEEN"]) {
        return Some((left_of(before), true));
    }
    if is(before, &["AND"])
        && let Some(between) =
            operand_before(groups, before).start.checked_sub(1).filter(|at| is(*at, &["BETWEEN"]))
    {
        return Some((left_of(between), true));
    }
    if is(before, &COMPARATORS) {
        return Some((
            operand_before(groups, (0..at).rev().take_while(|at| is(*at, &COMPARATORS)).last()?),
            false,
        ));
    }
    if is(after, &COMPARATORS) || is(after, &["NOT", "BETWEEN", "IN"]) {
        let start =
            (after..tokens.len()).find(|at| !is(*at, &COMPARATORS) && !is(*at, &["NOT", "BETWEEN", "IN"]))?;
        return Some((operand_after(groups, start), !is(after, &COMPARATORS)));
    }
    let open = groups.opens[at]?;
    if is(before, &["WHEN"]) && is(after, &["THEN"]) {
        return Some((operand_after(groups, open + 1), true));
    }
    if !is(before, &["(", ","]) || !is(after, &[")", ","]) {
        return None;
    }
    if is(open.wrapping_sub(1), &["IN"]) {
        return Some((left_of(open - 1), true));
    }
    if is(open.wrapping_sub(1), &COMPARING_FUNCTIONS) {
        return Some((open + 1..groups.closes[open]?, true));
    }
    // An element of a row, as in `(a, b) IN ((?, ?), (?, ?))`.
    let list =
        groups.opens[open].filter(|list| is(list.wrapping_sub(1), &["IN"]) && is(open - 1, &["(", ","]))?;
    let (row, position) = (left_of(list - 1), split(&tokens[open + 1..at], &[","]).count() - 1);
    let mut start = row.start + 1;
    for (index, element) in split(tokens.get(start..row.end.saturating_sub(1))?, &[","]).enumerate() {
        if index == position {
            return Some((start..start + element.len(), true));
        }
        start += element.len() + 1;
    }
    None
}

fn is_boundary(token: &Token<'_>) -> bool {
    token.is_any(&BOUNDARIES) || token.is_any(&COMPARATORS)
}

fn operand_before(groups: &Groups<'_>, end: usize) -> Range<usize> {
    let mut start = end;
    for _ in 0..OPERAND_TOKENS_MAX {
        let Some(token) =
            groups.tokens[..start].last().filter(|it| !is_boundary(it) && !it.is_any(&["(", "CASE"]))
        else {
            break;
        };
        start = groups.opens[start - 1].filter(|_| token.is_any(&[")", "END"])).unwrap_or(start - 1);
    }
    start..end
}

fn operand_after(groups: &Groups<'_>, start: usize) -> Range<usize> {
    let mut end = start;
    for _ in 0..OPERAND_TOKENS_MAX {
        if groups.tokens.get(end).is_none_or(|it| is_boundary(it) || it.is_any(&[")", "END"])) {
            break;
        }
        end = groups.closes[end].unwrap_or(end) + 1;
    }
    start..end
}

/// That of the first expression in a list that has a notable one.
fn use_of_any(list: &[Token<'_>], tables: &[Table<'_>], depth: usize) -> Use {
    let uses: Vec<Use> =
        split(list, &[","]).map(|expression| use_of(expression, tables, depth + 1)).collect();
    [Use::Number, Use::Timestamp, Use::Unknown]
        .into_iter()
        .find(|used| uses.contains(used))
        .unwrap_or(Use::Plain)
}

fn use_of(expression: &[Token<'_>], tables: &[Table<'_>], depth: usize) -> Use {
    match expression {
        _ if depth > DEPTH_MAX => Use::Unknown,
        [first, ..] if first.is_any(&["SELECT", "CASE"]) => Use::Unknown,
        _ if expression.iter().any(|token| token.is("INTERVAL")) => Use::Timestamp,
        _ if split(expression, &OPERATORS).count() > 1 => Use::Number,
        [name] if name.is_name() && !name.is_any(&["NULL", "TRUE", "FALSE"]) => {
            use_of_column(None, name, tables)
        }
        [.., qualifier, dot, name] if dot.is(".") && name.is_name() => {
            use_of_column(Some(qualifier), name, tables)
        }
        [open, inside @ .., _] if open.is("(") => use_of_any(inside, tables, depth),
        [function, open, arguments @ .., _] if open.is("(") => match function {
            _ if function.is_any(&NUMERIC_FUNCTIONS) => Use::Number,
            _ if function.is("IF") => {
                split(arguments, &[","]).nth(1).map_or(Use::Plain, |it| use_of(it, tables, depth + 1))
            }
            _ if function.is_any(&CHOICES) || function.is_any(&["MIN", "MAX"]) => {
                use_of_any(arguments, tables, depth)
            }
            _ if function.is_any(&["CAST", "CONVERT"])
                && arguments.iter().any(|it| it.is_any(&["DECIMAL", "SIGNED", "UNSIGNED"])) =>
            {
                Use::Number
            }
            _ => Use::Plain,
        },
        _ => Use::Plain,
    }
}

fn use_of_column(qualifier: Option<&Token<'_>>, name: &Token<'_>, tables: &[Table<'_>]) -> Use {
    let candidates =
        tables.iter().filter(|table| qualifier.is_none_or(|it| named(it) == named(&table.alias)));
    let mut uses =
        candidates.filter_map(|table| named(name).find(&table.scales)).map(|(_, scale)| match scale {
            Some(Scale::Fixed(_)) => Use::Number,
            Some(Scale::Timestamp) => Use::Timestamp,
            _ => Use::Plain,
        });
    uses.next().filter(|first| uses.all(|other| other == *first)).unwrap_or(Use::Unknown)
}

/// The tables that a statement names, without their columns.
fn tables<'s>(tokens: &[Token<'s>]) -> Vec<Table<'s>> {
    let is_name = |token: &Token<'_>| token.is_name() && !is_boundary(token);
    let mut tables = Vec::new();
    for (at, _) in tokens
        .iter()
        .enumerate()
        .filter(|(_, it)| it.is_any(&["FROM", "JOIN", "UPDATE", "INSERT", "REPLACE"]))
    {
        let mut rest = &tokens[at + 1..];
        rest = &rest[rest.iter().take_while(|it| it.is_any(&["INTO", "IGNORE", "LOW_PRIORITY"])).count()..];
        while tables.len() < TABLES_MAX {
            let (name, last, after) = match rest {
                [schema, dot, name, after @ ..] if dot.is(".") && is_name(schema) && name.is_name() => {
                    (format!("{}.{}", schema.text, name.text), name, after)
                }
                [name, after @ ..] if is_name(name) => (name.text.to_owned(), name, after),
                _ => break,
            };
            let (alias, after) = match after {
                [keyword, alias, after @ ..] if keyword.is("AS") => (alias, after),
                [alias, after @ ..] if is_name(alias) => (alias, after),
                _ => (last, after),
            };
            tables.push(Table { name, alias: *alias, scales: Scales::new() });
            match after {
                [comma, after @ ..] if comma.is(",") => rest = after,
                _ => break,
            }
        }
    }
    tables
}

#[cfg(test)]
mod tests {
    use super::Use::{Number, Plain, Timestamp, Unknown};
    use super::*;
    use crate::tokens::{Dialect, tokenize};

    #[test]
    fn the_column_decides_how_a_string_is_bound() {
        for (sql, expected) in [
            (
                "UPDATE t SET code = ? WHERE n IN (?, ?) AND code NOT IN (?)",
                &[Plain, Number, Number, Plain][..],
            ),
            (
                "SELECT 1 FROM t WHERE n NOT BETWEEN ? AND ? AND at >= ? AND ? <> n",
                &[Number, Number, Timestamp, Number],
            ),
            (
                "SELECT 1 FROM t a, db.u AS b WHERE a.code IN (?) AND b.`code` IN (?) AND code IN (?)",
                &[Plain, Number, Unknown],
            ),
            ("DELETE FROM t WHERE (code, n) IN ((?, ?), (?, ?))", &[Plain, Number, Plain, Number]),
            (
                "SELECT LEAST(n, ?), CASE n WHEN ? THEN ? END, LOWER(n) IN (?) FROM t",
                &[Number, Number, Plain, Plain],
            ),
            (
                "SELECT SUM(n) s FROM t HAVING MAX(n) BETWEEN 1 AND ? OR s IN (?) OR s = ?",
                &[Number, Unknown, Plain],
            ),
            ("IN (?) NOT IN ((?)) ) IN ((?, ?)) BETWEEN ? = ?", &[Plain; 6]),
        ] {
            let tokens = tokenize(sql, Dialect::Mysql);
            let (groups, mut tables) = (Groups::new(&tokens), tables(&tokens));
            for table in &mut tables {
                let columns = match table.name.as_str() {
                    "t" => vec![("n", Some(Scale::Fixed(0))), ("code", None), ("at", Some(Scale::Timestamp))],
                    _ => vec![("code", Some(Scale::Fixed(2)))],
                };
                table.scales = columns.into_iter().map(|(name, scale)| (name.to_owned(), scale)).collect();
            }
            let placeholders = (0..tokens.len()).filter(|at| tokens[*at].parameter.is_some());
            let uses: Vec<_> = placeholders.map(|at| use_at(&groups, &tables, at, &mut None)).collect();
            assert_eq!(uses, expected, "{sql}");
        }
    }
}
