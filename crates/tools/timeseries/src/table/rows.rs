//! Finds the table in a CSV file: its delimiter, its header and its first row of data.

use std::ops::Range;

use crate::error::ReadError;
use crate::{numbers, timestamps};

const DELIMITERS: [u8; 4] = *b"\t;|,";
/// The first row of data must be among this many rows.
const PREAMBLE_ROWS_MAX: usize = 50;
/// The timestamp must be among this many columns.
const TIME_COLUMN_MAX: usize = 100;

/// A row that is neither empty nor a comment.
#[derive(Clone)]
pub struct Row {
    /// Where it starts in the text.
    pub offset: usize,
    record: csv::StringRecord,
}

impl Row {
    /// Empty beyond the row's end.
    pub fn cell(&self, column: usize) -> &str {
        self.record.get(column).unwrap_or_default().trim().trim_matches('"')
    }

    pub fn cells(&self) -> impl ExactSizeIterator<Item = &str> + DoubleEndedIterator {
        (0..self.record.len()).map(|column| self.cell(column))
    }

    /// The number of cells up to the last that is not empty.
    pub fn width(&self) -> usize {
        self.cells().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1)
    }

    /// Whether one cell is a time and another a number. A time before a bad value counts too, so that it is not skipped as a title.
    fn is_data(&self) -> bool {
        let has_number_beside = |time: usize| {
            self.cells()
                .enumerate()
                .any(|(column, cell)| column != time && !cell.is_empty() && numbers::is_quantity(cell))
        };
        let is_title = timestamps::is_month(self.cell(0));
        let mut columns = 0..self.record.len().min(TIME_COLUMN_MAX);
        (self.record.len() > 1 && !is_title && timestamps::is_time(self.cell(0)))
            || columns.any(|column| timestamps::is_time(self.cell(column)) && has_number_beside(column))
    }

    /// Whether it names a column in which `next` has a time.
    fn names_time_of(&self, next: &Row) -> bool {
        let mut pairs = self.cells().zip(next.cells());
        self.record.len() > 1
            && pairs.any(|(name, cell)| timestamps::is_column_name(name) && timestamps::is_time(cell))
    }
}

pub struct Table<'a> {
    pub text: &'a str,
    pub delimiter: u8,
    pub header: Option<Row>,
    pub first: Row,
}

impl<'a> Table<'a> {
    pub fn find(text: &'a str) -> Result<Table<'a>, ReadError> {
        DELIMITERS.into_iter().find_map(|delimiter| Table::with_delimiter(text, delimiter)).ok_or_else(|| {
            ReadError::File(format!(
                "no row with a timestamp and a number is among the first {PREAMBLE_ROWS_MAX}; expected `2024-03-01 15:00,1.5`"
            ))
        })
    }

    fn with_delimiter(text: &'a str, delimiter: u8) -> Option<Table<'a>> {
        let top: Vec<Row> = rows(text, delimiter).take(PREAMBLE_ROWS_MAX).collect();
        let below_header =
            top.windows(2).position(|pair| pair[0].names_time_of(&pair[1])).map(|header| header + 1);
        // Names can be numbers, as in `Label,200,500`, but then the row has no time where the data has a date.
        let date_column = top.last()?.cells().position(timestamps::is_date);
        let is_data = |row: &Row| {
            let has_time = |column| timestamps::is_time(row.cell(column));
            row.is_data() && (has_time(0) || date_column.is_none_or(has_time))
        };
        let first = below_header.or_else(|| top.iter().position(is_data))?;
        // A row of units or dashes may stand between the header and the data.
        let named = top[..first].iter().rfind(|row| row.names_time_of(&top[first]));
        let header = named.or(top[..first].last()).filter(|row| row.width() > 1).cloned();
        Some(Table { text, delimiter, header, first: top[first].clone() })
    }

    /// The rows of data. Files that were concatenated repeat their header.
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        let is_header = |row: &Row| {
            let cells = row.cells().map(|cell| cell.trim_start_matches(['\u{feff}', '"']));
            self.header.as_ref().is_some_and(|header| header.cells().eq(cells))
        };
        rows(self.text, self.delimiter).filter(move |row| row.offset >= self.first.offset && !is_header(row))
    }

    /// A column's name in the header, which may be empty.
    pub fn heading(&self, column: usize) -> &str {
        self.header.as_ref().map_or("", |header| header.cell(column))
    }

    /// A column's name, or else its number.
    pub fn name(&self, column: usize) -> String {
        match self.heading(column) {
            "" => (column + 1).to_string(),
            heading => heading.to_owned(),
        }
    }

    /// Where the text next has `cell`, from `offset` on.
    pub fn span(&self, offset: usize, cell: &str) -> Option<Range<usize>> {
        let rest = self.text.get(offset..)?;
        let start = offset + if rest.starts_with(cell) { 0 } else { rest.find(cell)? };
        Some(start..start + cell.len())
    }

    pub fn error(&self, row: &Row, what: String) -> ReadError {
        ReadError::at(self.text, row.offset, what)
    }
}

fn rows(text: &str, delimiter: u8) -> impl Iterator<Item = Row> {
    let mut builder = csv::ReaderBuilder::new();
    let reader = builder.delimiter(delimiter).has_headers(false).flexible(true).from_reader(text.as_bytes());
    // A flexible reader of valid UTF-8 in memory has no errors.
    reader.into_records().flatten().filter_map(move |record| {
        // The reader's position is before any line ends that it skipped.
        let rest = text.get(record.position()?.byte() as usize..)?.trim_start_matches(['\r', '\n']);
        let row = Row { offset: text.len() - rest.len(), record };
        (!row.cell(0).starts_with('#') && row.width() > 0).then_some(row)
    })
}
