//! What `SCAN` and its relatives share, and random sampling for `SRANDMEMBER` and its relatives.

use std::collections::{BTreeMap, BTreeSet};

use crate::args::{Options, integer, is};
use crate::error::{Error, Result};
use crate::glob::Glob;
use crate::limits::REPEATS_MAX;
use crate::number::parse_u64;
use crate::output::Output;
use crate::store::Value;
use crate::view::Caller;

/// Like Redis' compact encodings, a collection of up to this length is scanned in one step.
const ONE_STEP_LEN_MAX: usize = 128;

pub(super) struct ScanOptions<'a> {
    pub(super) cursor: u64,
    pub(super) count: usize,
    pub(super) has_only_names: bool,
    pattern: Option<Glob>,
    type_name: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    /// Reads the cursor and what follows it. `extra` is the command's own option.
    pub(super) fn parse(args: &'a [&'a [u8]], extra: Option<&str>) -> Result<ScanOptions<'a>> {
        let cursor = parse_u64(args[0]).ok_or(Error::fixed("ERR invalid cursor"))?;
        let (mut scan, mut options) = (
            ScanOptions { cursor, count: 10, has_only_names: false, pattern: None, type_name: None },
            Options(&args[1..]),
        );
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "match" => scan.pattern = Some(Glob::new(options.bytes()?)?),
                "count" => {
                    scan.count = usize::try_from(options.integer()?)
                        .ok()
                        .filter(|count| *count > 0)
                        .ok_or(Error::SYNTAX)?
                }
                word if Some(word) != extra => return Err(Error::SYNTAX),
                "type" => scan.type_name = Some(options.bytes()?),
                _ => scan.has_only_names = true,
            }
        }
        Ok(scan)
    }

    /// Whether a collection of this length is returned whole.
    pub(super) fn is_one_step(&self, len: usize) -> bool {
        self.cursor == 0 && len <= ONE_STEP_LEN_MAX
    }

    pub(super) fn matches(&self, name: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| pattern.matches(name))
    }

    pub(super) fn accepts_type(&self, value: &Value) -> bool {
        self.type_name.is_none_or(|name| is(name, value.type_name()))
    }

    /// Writes what precedes the array of elements.
    pub(super) fn start_reply(next_cursor: u64, out: &mut Output) {
        out.array(2);
        out.text(&next_cursor.to_string());
    }
}

/// A request for random elements: distinct ones for a positive count, independent ones for a negative count.
pub(super) struct Sample {
    count: i64,
    pub(super) with_values: bool,
}

impl Sample {
    pub(super) const ONE: Sample = Sample { count: -1, with_values: false };

    /// Reads `count [option]`.
    pub(super) fn parse(args: &[&[u8]], option: Option<&str>) -> Result<Sample> {
        let (count, mut options) = (integer(args[0])?, Options(&args[1..]));
        let with_values = option.is_some_and(|option| options.accept(option));
        options.finish()?;
        if count < 0 && count.unsigned_abs() > REPEATS_MAX {
            return Err(Error::OUT_OF_RANGE);
        }
        Ok(Sample { count, with_values })
    }

    /// How many elements it asks for.
    pub(super) fn len(&self) -> usize {
        self.count.unsigned_abs() as usize
    }

    /// Takes its elements from independent draws, each of which comes with its rank.
    pub(super) fn first_of<T>(&self, draws: impl Iterator<Item = (usize, T)>) -> Vec<T> {
        let mut seen = BTreeSet::new();
        let wanted = draws.filter(|(rank, _)| self.count < 0 || seen.insert(*rank));
        wanted.take(self.len()).map(|(_, element)| element).collect()
    }

    /// Draws ranks from a collection of `len` elements.
    pub(super) fn ranks(&self, caller: &Caller<'_>, len: usize) -> Vec<usize> {
        let count = self.len();
        if self.count < 0 && len > 0 {
            return (0..count).map(|_| caller.random(len)).collect();
        }
        if count >= len {
            return (0..len).collect();
        }
        // A Fisher-Yates shuffle that stores only the positions that it has changed.
        let mut moved = BTreeMap::new();
        let draw = |position: usize| {
            let chosen = position + caller.random(len - position);
            let displaced = moved.remove(&position).unwrap_or(position);
            if chosen == position { displaced } else { moved.insert(chosen, displaced).unwrap_or(chosen) }
        };
        (0..count).map(draw).collect()
    }
}
