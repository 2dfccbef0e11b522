//! What the commands that pop from the first non-empty list or sorted set share.

use crate::args::{Keyword, Options, at_least};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::store::{End, Kind};
use crate::trial::NoChange;
use crate::view::View;

/// The arguments of `LMPOP` or `ZMPOP`, from the number of keys on.
pub(super) struct MultiPop<'a> {
    pub(super) keys: &'a [&'a [u8]],
    pub(super) end: End,
    pub(super) count: usize,
}

impl<'a> MultiPop<'a> {
    pub(super) fn parse(args: &'a [&'a [u8]], end_names: [&str; 2]) -> Result<MultiPop<'a>> {
        let key_count = at_least(args[0], 1, "numkeys should be greater than 0")?;
        let (keys, rest) = args[1..].split_at_checked(key_count).ok_or(Error::SYNTAX)?;
        let mut options = Options(rest);
        let end = parse_end(options.bytes()?, end_names)?;
        let count = if options.accept("count") {
            at_least(options.bytes()?, 1, "count should be greater than 0")?
        } else {
            1
        };
        options.finish()?;
        Ok(MultiPop { keys, end, count })
    }
}

/// The trial of `LMPOP` and `ZMPOP`.
pub(super) fn try_multi_pop<'a>(
    view: View<'a>,
    args: &[&[u8]],
    end_names: [&str; 2],
) -> Option<NoChange<'a>> {
    let pop = MultiPop::parse(&args[1..], end_names).ok()?;
    NoChange::NullArray.if_missing(view, pop.keys)
}

pub(super) fn parse_end(word: &[u8], [front, back]: [&str; 2]) -> Result<End> {
    match Keyword::new(word).as_str() {
        name if name == front => Ok(End::Front),
        name if name == back => Ok(End::Back),
        _ => Err(Error::SYNTAX),
    }
}

/// The first of `keys` that exists. It must hold a `T`.
pub(super) fn first_existing<'a, T: Kind>(cx: &Context<'_>, keys: &[&'a [u8]]) -> Result<Option<&'a [u8]>> {
    for key in keys.iter().filter(|key| cx.caller.may_use(key)) {
        if cx.get::<T>(key)?.is_some() {
            return Ok(Some(key));
        }
    }
    Ok(None)
}
