//! Reads cells by the one order of dates and the one decimal mark that fit the whole file.

use std::borrow::Cow;

use super::columns::Columns;
use super::rows::{Row, Table};
use crate::builder::Timestamp;
use crate::error::{ReadError, quote};
use crate::numbers::{self, DECIMAL_MARKS, DecimalMark, Quantity};
use crate::options::Options;
use crate::timestamps::{self, DATE_ORDERS, DateOrder};

type NumericDate = fn(&str) -> Option<i64>;

pub struct CellReader<'a> {
    table: &'a Table<'a>,
    columns: &'a Columns,
    /// Set if the times are years, months or a spreadsheet's counts of days. A counter that passes through their range is not.
    numeric_date: Option<NumericDate>,
    /// `None` until a cell needs it.
    order: Option<DateOrder>,
    /// `None` until a cell needs it.
    mark: Option<DecimalMark>,
}

impl<'a> CellReader<'a> {
    pub fn new(table: &'a Table<'a>, columns: &'a Columns, options: &Options) -> CellReader<'a> {
        let numeric_date =
            [timestamps::serial_day as NumericDate, timestamps::year_or_month].into_iter().find(|read| {
                let is_counter = |cell: &str| timestamps::number(cell).is_some() && read(cell).is_none();
                !table.rows().any(|row| is_counter(row.cell(columns.time)))
            });
        CellReader { table, columns, numeric_date, order: options.date_order, mark: options.decimal }
    }

    pub fn time(&mut self, row: &Row) -> Result<Timestamp, ReadError> {
        let CellReader { table, columns, .. } = *self;
        let text = time_text(row, columns);
        let settle = || {
            table.rows().find_map(|row| only_fit(&time_text(&row, columns), DATE_ORDERS, timestamps::parse))
        };
        let unix_micros = match self.numeric_date.and_then(|read| read(&text)) {
            Some(micros) => Ok(micros),
            None => read(&text, &mut self.order, DATE_ORDERS, timestamps::parse, settle),
        };
        let span = table.span(row.offset, row.cell(columns.time)).and_then(|date| match columns.clock {
            Some(clock) => Some(date.start..table.span(date.end, row.cell(clock))?.end),
            None => Some(date),
        });
        unix_micros
            .and_then(|unix_micros| Ok(Timestamp { unix_micros, span: span.ok_or(Problem::Unreadable)? }))
            .map_err(|problem| {
                table.error(row, problem.explain(&text, "timestamp", "--date-order day-first or month-first"))
            })
    }

    pub fn value(&mut self, row: &Row, column: usize) -> Result<Quantity, ReadError> {
        let CellReader { table, columns, .. } = *self;
        let fit = |row: Row| {
            columns
                .values
                .iter()
                .find_map(|column| only_fit(row.cell(*column), DECIMAL_MARKS, numbers::quantity))
        };
        // Where commas only separate cells, a point is a decimal point even before three digits.
        let has_comma = |row: Row| columns.values.iter().any(|column| row.cell(*column).contains(','));
        let settle = || match table.delimiter == b',' && !table.rows().any(has_comma) {
            true => Some(DecimalMark::Point),
            false => table.rows().find_map(fit),
        };
        read(row.cell(column), &mut self.mark, DECIMAL_MARKS, numbers::quantity, settle).map_err(|problem| {
            table.error(row, problem.explain(row.cell(column), "number", "--decimal point or comma"))
        })
    }
}

fn time_text<'r>(row: &'r Row, columns: &Columns) -> Cow<'r, str> {
    match columns.clock {
        Some(clock) => format!("{} {}", row.cell(columns.time), row.cell(clock)).into(),
        None => row.cell(columns.time).into(),
    }
}

enum Problem {
    Unreadable,
    Ambiguous,
}

impl Problem {
    fn explain(self, cell: &str, what: &str, flag: &str) -> String {
        match self {
            Problem::Unreadable => format!("{} is not a {what}, or not written like the others", quote(cell)),
            Problem::Ambiguous => {
                format!("{} can be read in two ways, and no other row tells which: pass {flag}", quote(cell))
            }
        }
    }
}

/// Reads a cell. The first cell whose meaning depends on the convention has `settle` choose one.
fn read<C: Copy, T: PartialEq>(
    cell: &str,
    chosen: &mut Option<C>,
    conventions: [C; 2],
    parse: fn(&str, C) -> Option<T>,
    settle: impl FnOnce() -> Option<C>,
) -> Result<T, Problem> {
    let convention = match *chosen {
        Some(convention) => convention,
        None => match conventions.map(|convention| parse(cell, convention)) {
            [one, other] if one == other => return one.ok_or(Problem::Unreadable),
            _ => *chosen.insert(settle().ok_or(Problem::Ambiguous)?),
        },
    };
    parse(cell, convention).ok_or(Problem::Unreadable)
}

/// The convention that reads `cell`, if the other cannot.
fn only_fit<C: Copy, T>(cell: &str, [one, other]: [C; 2], parse: fn(&str, C) -> Option<T>) -> Option<C> {
    parse(cell, one).map(|_| one).xor(parse(cell, other).map(|_| other))
}
