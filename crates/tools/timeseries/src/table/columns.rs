//! Decides which columns hold the times, the values, and the names of series.

use std::cmp::Reverse;
use std::collections::HashSet;

use types::ColdSort;

use super::rows::Table;
use crate::error::ReadError;
use crate::options::Options;
use crate::{numbers, timestamps};

/// A column's kind is judged by this many cells that are not gaps.
const CELLS_JUDGED: usize = 20;
/// A column of text with more distinct values is free text, and names no series.
const LABEL_VALUES_MAX: usize = 5000;
/// A number from here on (1973) may be a Unix time.
const UNIX_TIME_MIN: f64 = 1e8;

pub struct Columns {
    /// No row may have more cells.
    pub width: usize,
    pub time: usize,
    /// The time of day, if `time` has only the date.
    pub clock: Option<usize>,
    pub values: Vec<usize>,
    /// Columns that the user or the header declares to name the series.
    pub group_by: Vec<usize>,
    /// Columns of text that start like numbers, which the user may expect to be scored.
    pub unreadable: Vec<usize>,
    /// The remaining columns of text.
    texts: Vec<usize>,
}

impl Columns {
    pub fn of(table: &Table<'_>, options: &Options) -> Result<Columns, ReadError> {
        let width = table.header.as_ref().unwrap_or(&table.first).cells().len();
        let named = |names: &[&str]| {
            (0..width)
                .find(|column| names.iter().any(|name| table.heading(*column).eq_ignore_ascii_case(name)))
        };
        let find = |name: &String| find_column(table, width, name);
        let time = options.time_column.as_ref().map_or_else(|| Ok(time_column(table)), find)?;
        let clock = Some(time + 1).filter(|next| {
            let (date, clock) = (table.first.cell(time), table.first.cell(*next));
            !date.contains(':') && clock.contains(':') && timestamps::is_time(&format!("{date} {clock}"))
        });
        let mut group_by: Vec<usize> = options.group_by.iter().map(find).collect::<Result<_, _>>()?;
        let others = (0..width)
            .filter(|column| *column != time && Some(*column) != clock && !group_by.contains(column));
        let (numeric, mut texts) = classify(table, others.collect());
        let mut unreadable = Vec::new();
        let values =
            match options.column.as_ref().map(find).transpose()?.or_else(|| named(&["value", "_value"])) {
                Some(column) if column == time => {
                    return Err(ReadError::File(format!(
                        "column {:?} holds the timestamps: pass another --column or --time-column",
                        table.name(time)
                    )));
                }
                Some(column) => vec![column],
                // Reading it will name the first cell that is not a number.
                None if numeric.is_empty() => vec![clock.unwrap_or(time) + 1],
                None => {
                    let starts_like_number = |cell: &str| {
                        cell.starts_with(|c: char| c.is_numeric() || "-#".contains(c))
                            && !timestamps::is_date(cell)
                    };
                    unreadable.extend(
                        texts.iter().copied().filter(|column| starts_like_number(table.first.cell(*column))),
                    );
                    value_columns(table, numeric)?
                }
            };
        texts.retain(|column| !values.contains(column));
        if group_by.is_empty() {
            let series = named(&["series"]).filter(|column| *column != time && !values.contains(column));
            group_by.extend(series.or(named(&["metric"]).filter(|column| texts.contains(column))));
            texts.retain(|column| !group_by.contains(column));
        } else {
            texts.clear();
        }
        Ok(Columns { width, time, clock, values, group_by, unreadable, texts })
    }

    /// The columns of text that may name series, those with the fewest distinct values first.
    pub fn labels(&self, table: &Table<'_>) -> Vec<usize> {
        let mut seen: Vec<(usize, HashSet<String>)> =
            self.texts.iter().map(|column| (*column, HashSet::new())).collect();
        let mut row_count = 0;
        for row in table.rows() {
            row_count += 1;
            seen.retain_mut(|(column, values)| {
                values.insert(row.cell(*column).to_owned());
                values.len() <= LABEL_VALUES_MAX
            });
            if seen.is_empty() {
                break;
            }
        }
        seen.retain(|(_, values)| (2..=row_count / 2).contains(&values.len()));
        seen.cold_sort_by_key(|(_, values)| values.len());
        seen.into_iter().map(|(column, _)| column).collect()
    }
}

fn find_column(table: &Table<'_>, width: usize, wanted: &str) -> Result<usize, ReadError> {
    let names: Vec<String> = (0..width).map(|column| table.name(column)).collect();
    let exact = names.iter().position(|name| name == wanted);
    exact
        .or_else(|| names.iter().position(|name| name.eq_ignore_ascii_case(wanted)))
        .or_else(|| wanted.parse::<usize>().ok()?.checked_sub(1).filter(|column| *column < width))
        .ok_or_else(|| ReadError::not_found("column", wanted, names.iter().map(String::as_str)))
}

/// Any number can be a time, so the column with the best evidence wins, and the leftmost among equals.
fn time_column(table: &Table<'_>) -> usize {
    let width = table.first.width();
    let evidence = |column: &usize| {
        let (heading, cell) = (table.heading(*column), table.first.cell(*column));
        let (is_named, is_date) = (timestamps::is_column_name(heading), timestamps::is_date(cell));
        let is_unix_time = cell.parse::<f64>().is_ok_and(|number| number >= UNIX_TIME_MIN);
        let ranks = [
            heading.eq_ignore_ascii_case("timestamp"),
            timestamps::is_time(cell),
            is_named && (is_date || is_unix_time),
            is_date,
            is_unix_time && *column == 0 && !heading.eq_ignore_ascii_case("value"),
            is_named,
            is_unix_time && width > 2,
            ["year", "month"].iter().any(|name| heading.eq_ignore_ascii_case(name))
                && timestamps::year_or_month(cell).is_some(),
        ];
        (ranks, Reverse(*column))
    };
    (0..width).max_by_key(evidence).unwrap_or_default()
}

/// Splits columns into those of numbers and those of text, and drops the empty ones.
fn classify(table: &Table<'_>, columns: Vec<usize>) -> (Vec<usize>, Vec<usize>) {
    let mut counts = vec![(0, 0); columns.len()];
    let mut undecided = columns.len();
    for row in table.rows() {
        let width = row.width();
        for (column, (cells, numeric)) in
            columns.iter().take_while(|column| **column < width).zip(&mut counts)
        {
            let cell = row.cell(*column);
            if *cells < CELLS_JUDGED && !numbers::is_gap(cell) {
                *cells += 1;
                *numeric += usize::from(numbers::is_quantity(cell));
                undecided -= usize::from(*cells == CELLS_JUDGED);
            }
        }
        if undecided == 0 {
            break;
        }
    }
    let (mut of_numbers, mut of_text) = (Vec::new(), Vec::new());
    for (column, (cells, numeric)) in columns.into_iter().zip(counts).filter(|(_, (cells, _))| *cells > 0) {
        if numeric * 2 >= cells { of_numbers.push(column) } else { of_text.push(column) }
    }
    (of_numbers, of_text)
}

fn value_columns(table: &Table<'_>, mut numeric: Vec<usize>) -> Result<Vec<usize>, ReadError> {
    // pandas and R write the row's number first, without a name.
    if numeric.len() > 1 && table.header.is_some() && table.heading(0).is_empty() {
        numeric.retain(|column| *column != 0);
    }
    if numeric.len() > 1 && numeric.iter().any(|column| table.heading(*column).is_empty()) {
        let what = "several columns of numbers have no name: pass --column NUMBER, or put numbers with a comma in quotes";
        return Err(table.error(&table.first, what.to_owned()));
    }
    Ok(numeric)
}
