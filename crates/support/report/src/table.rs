//! Tables for people. Every cell is escaped, and no word is broken over lines, so ids and URLs can be copied.
//!
//! On a terminal that is too narrow for the columns, each row becomes a block of `TITLE  value` lines. Output to a pipe
//! or a file always has one line a row.

use std::fmt;

use comfy_table::{Attribute, Color, ColumnConstraint, Width};
use console::{Term, measure_text_width};

use crate::escape;
use crate::output::coloured;

/// Spaces between columns.
const GAP: u16 = 2;
/// Sentences are not wrapped to fewer characters than this.
const WRAP_WIDTH_MIN: usize = 20;

/// A table; `Display` fits it to standard output.
#[derive(Clone, Debug)]
pub struct Table {
    titles: Vec<Cell>,
    rows: Vec<Vec<Cell>>,
}

/// One cell of a [`Table`].
#[derive(Clone, Debug)]
pub struct Cell {
    text: String,
    style: Style,
}

#[derive(Clone, Copy, Debug)]
enum Style {
    Plain,
    Attribute(Attribute),
    Colour(Color),
}

impl Table {
    /// An empty table with these column titles.
    pub fn new(titles: &[&str]) -> Table {
        let title = |text: &&str| Cell::styled(text.to_uppercase(), Style::Attribute(Attribute::Bold));
        Table { titles: titles.iter().map(title).collect(), rows: Vec::new() }
    }

    /// Appends a row of cells, or of anything that can be displayed.
    pub fn add_row(&mut self, cells: impl IntoIterator<Item = impl Into<Cell>>) {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    /// `width` is the terminal's, if there is one and it reports a size.
    fn render(&self, width: Option<usize>) -> String {
        let rows = || std::iter::once(&self.titles).chain(&self.rows);
        let Some(width) = width else { return grid(rows(), &[]) };
        match self.column_widths(width) {
            Some(widths) => grid(rows(), &widths),
            None => self.rows.iter().map(|row| self.block(row)).collect::<Vec<_>>().join("\n\n"),
        }
    }

    /// Narrows the widest columns until the table fits; `None` if that would break a word.
    fn column_widths(&self, width: usize) -> Option<Vec<usize>> {
        let bounds = |column: usize| {
            let rows = std::iter::once(&self.titles).chain(&self.rows);
            let texts = rows.filter_map(|row| row.get(column)).map(|cell| cell.text.as_str());
            let widest = texts.clone().map(measure_text_width).max().unwrap_or(0);
            let word = texts.flat_map(|text| text.split(' ')).map(measure_text_width).max().unwrap_or(0);
            (word.max(widest.min(WRAP_WIDTH_MIN)), widest)
        };
        let bounds: Vec<(usize, usize)> = (0..self.titles.len()).map(bounds).collect();
        let available = width.checked_sub(usize::from(GAP) * bounds.len().saturating_sub(1))?;
        let capped =
            |cap: usize| bounds.iter().map(|(least, most)| cap.clamp(*least, *most)).collect::<Vec<_>>();
        (0..=available).rev().map(capped).find(|widths| widths.iter().sum::<usize>() <= available)
    }

    fn block(&self, row: &[Cell]) -> String {
        let fields = self.titles.iter().zip(row).filter(|(_, cell)| !cell.text.is_empty());
        let lines: Vec<Vec<Cell>> = fields.map(|(title, cell)| vec![title.clone(), cell.clone()]).collect();
        grid(lines.iter(), &[])
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = Term::stdout().size_checked().map(|(_, columns)| usize::from(columns));
        f.write_str(&self.render(width))
    }
}

/// Aligns cells; a column without an entry in `widths` is as wide as its content.
fn grid<'a>(rows: impl Iterator<Item = &'a Vec<Cell>>, widths: &[usize]) -> String {
    let mut grid = comfy_table::Table::new();
    grid.load_style(comfy_table::presets::NOTHING);
    let coloured = coloured();
    grid.add_rows(rows.map(|row| row.iter().map(|cell| cell.drawn(coloured)).collect::<Vec<_>>()));
    for (index, column) in grid.column_iter_mut().enumerate() {
        column.set_padding((0, GAP));
        if let Some(width) = widths.get(index).and_then(|width| u16::try_from(*width).ok()) {
            column.set_constraint(ColumnConstraint::Absolute(Width::Fixed(width.saturating_add(GAP))));
        }
    }
    grid.trim_fmt()
}

impl Cell {
    /// A cell without colour.
    pub fn new(text: impl fmt::Display) -> Cell {
        Cell::styled(text, Style::Plain)
    }

    /// Green if `is_good`, else red.
    pub fn verdict(text: impl fmt::Display, is_good: bool) -> Cell {
        Cell::styled(text, Style::Colour(if is_good { Color::Green } else { Color::Red }))
    }

    /// A cell that matters less.
    pub fn faint(text: impl fmt::Display) -> Cell {
        Cell::styled(text, Style::Attribute(Attribute::Dim))
    }

    fn styled(text: impl fmt::Display, style: Style) -> Cell {
        Cell { text: escape::controls(text), style }
    }

    fn drawn(&self, coloured: bool) -> comfy_table::Cell {
        let cell = comfy_table::Cell::new(&self.text);
        match self.style {
            Style::Attribute(attribute) if coloured => cell.add_attribute(attribute),
            Style::Colour(colour) if coloured => cell.fg(colour),
            _ => cell,
        }
    }
}

impl<T: fmt::Display> From<T> for Cell {
    fn from(text: T) -> Cell {
        Cell::new(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_width_each_row_is_one_escaped_line() {
        let mut table = Table::new(&["name", "role"]);
        table.add_row(["a\x1b[2Jb\nc", "voter"]);
        assert_eq!(lines(&table, None), ["NAME            ROLE", r"a\u{1b}[2Jb\nc  voter"]);
    }

    #[test]
    fn no_word_is_broken_at_any_width() {
        let row = [
            "https://etcd-0.example.com:2379",
            "8e9e05c52164694d",
            "the log has damaged records that peers repair",
        ];
        let mut table = Table::new(&["endpoint", "id", "finding"]);
        table.add_row(row);
        for width in 1..120 {
            let lines = lines(&table, Some(width));
            let words: Vec<&str> = lines.iter().flat_map(|line| line.split(' ')).collect();
            assert!(
                row.iter().flat_map(|cell| cell.split(' ')).all(|word| words.contains(&word)),
                "{lines:#?}"
            );
            assert!(width < 55 || lines.iter().all(|line| line.len() <= width), "{width}: {lines:#?}");
        }
        assert!(lines(&table, Some(80))[0].ends_with("FINDING"), "sentences wrap within their column");
        assert_eq!(lines(&table, Some(60))[1], "ID        8e9e05c52164694d", "too narrow for columns");
    }

    fn lines(table: &Table, width: Option<usize>) -> Vec<String> {
        let plain = |line: &str| console::strip_ansi_codes(line).trim_end().to_owned();
        table.render(width).lines().map(plain).collect()
    }
}
