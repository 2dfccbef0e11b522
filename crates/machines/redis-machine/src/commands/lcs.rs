//! `LCS`: the longest common subsequence of two strings.

use crate::args::Options;
use crate::error::{Error, Result};
use crate::output::Output;
use crate::spec::{Keys, Spec};
use crate::store::Blob;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[Spec::read("lcs", -3, Keys::TWO, 0, lcs)];

/// Bounds the product of the two lengths, and with it time and memory.
const CELLS_MAX: usize = 1 << 27;

/// Bytes that are adjacent in both strings.
struct Run {
    starts: [usize; 2],
    len: usize,
}

fn lcs(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let string = |key| match view.get::<Blob>(key) {
        Ok(value) => Ok(value.map_or(&[][..], |value| value)),
        Err(_) => Err(Error::new("The specified keys must contain string values")),
    };
    let (left, right) = (string(args[1])?, string(args[2])?);
    let (mut wants_len, mut wants_runs, mut with_run_len, mut run_len_min) = (false, false, false, 0);
    let mut options = Options(&args[3..]);
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "len" => wants_len = true,
            "idx" => wants_runs = true,
            "withmatchlen" => with_run_len = true,
            "minmatchlen" => run_len_min = usize::try_from(options.integer()?).unwrap_or(0),
            _ => return Err(Error::SYNTAX),
        }
    }
    if wants_len && wants_runs {
        return Err(Error::new("If you want both the length and indexes, please just use IDX."));
    }
    if (left.len() + 1).saturating_mul(right.len() + 1) > CELLS_MAX {
        return Err(Error::new("Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len"));
    }
    let mut runs = common_runs(left, right);
    let len = runs.iter().map(|run| run.len).sum();
    if wants_runs {
        runs.retain(|run| run.len >= run_len_min);
        out.map(2);
        write_runs(&runs, with_run_len, out.field("matches"));
        out.field("len").count(len);
    } else if wants_len {
        out.count(len);
    } else {
        out.bulk(
            &runs.iter().rev().flat_map(|run| &left[run.starts[0]..][..run.len]).copied().collect::<Vec<_>>(),
        );
    }
    Ok(())
}

fn write_runs(runs: &[Run], with_len: bool, out: &mut Output) {
    out.array(runs.len());
    for run in runs {
        out.array(2 + usize::from(with_len));
        for start in run.starts {
            out.array(2);
            out.count(start);
            out.count(start + run.len - 1);
        }
        if with_len {
            out.count(run.len);
        }
    }
}

/// The runs of a longest common subsequence, last first.
fn common_runs(left: &[u8], right: &[u8]) -> Vec<Run> {
    // A length is at most the square root of CELLS_MAX.
    let width = right.len() + 1;
    let mut lengths = vec![0_u16; (left.len() + 1) * width];
    for (i, left_byte) in left.iter().enumerate() {
        for (j, right_byte) in right.iter().enumerate() {
            let (above, here) = (i * width + j + 1, (i + 1) * width + j + 1);
            lengths[here] = if left_byte == right_byte {
                lengths[above - 1] + 1
            } else {
                lengths[above].max(lengths[here - 1])
            };
        }
    }
    let (mut i, mut j, mut runs) = (left.len(), right.len(), Vec::<Run>::new());
    while i > 0 && j > 0 {
        if left[i - 1] == right[j - 1] {
            let len = runs.pop_if(|run| run.starts == [i, j]).map_or(0, |run| run.len) + 1;
            (i, j) = (i - 1, j - 1);
            runs.push(Run { starts: [i, j], len });
        } else if lengths[(i - 1) * width + j] > lengths[i * width + j - 1] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    runs
}
