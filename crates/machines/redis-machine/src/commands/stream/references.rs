//! Deleting entries with regard to the groups that still refer to them: `XDELEX` and `XACKDEL`.

use super::syntax::parse_id;
use crate::args::{Options, at_least};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::output::Output;
use crate::spec::flag::{BLIND, FAST};
use crate::spec::{Keys, Spec};
use crate::store::{Stream, StreamId};

pub(in crate::commands) const CURRENT: &[Spec] = &[
    Spec::write("xdelex", -5, Keys::ONE, BLIND | FAST, |cx, args, out| {
        delete(cx, args[1], None, &args[2..], out)
    }),
    Spec::write("xackdel", -6, Keys::ONE, BLIND | FAST, |cx, args, out| {
        delete(cx, args[1], Some(args[2]), &args[3..], out)
    }),
];

const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_REFERENCED: i64 = 2;

/// What becomes of an entry's places in pending lists.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum References {
    #[default]
    Keep,
    Delete,
    /// The entry stays until every group has read and acknowledged it.
    Respect,
}

impl References {
    pub(super) fn accept(options: &mut Options<'_>) -> Option<References> {
        let choices =
            [("keepref", References::Keep), ("delref", References::Delete), ("acked", References::Respect)];
        choices.into_iter().find(|(word, _)| options.accept(word)).map(|(_, choice)| choice)
    }

    pub(super) fn protect(self, stream: &Stream, id: StreamId) -> bool {
        self == References::Respect
            && stream.groups.iter().any(|(_, group)| group.last_id < id || group.pending().get(&id).is_some())
    }

    pub(super) fn release(self, stream: &mut Stream, id: StreamId) {
        if self == References::Delete {
            stream.groups.change_each(|group| {
                group.acknowledge(id);
            });
        }
    }
}

fn parse(mut options: Options<'_>) -> Result<(References, Vec<StreamId>)> {
    let references = References::accept(&mut options);
    if !options.accept("ids") {
        return Err(Error::SYNTAX);
    }
    let count = at_least(options.bytes()?, 1, "Number of IDs must be a positive integer")?;
    let ids = options
        .0
        .split_off(..count)
        .ok_or(Error::fixed("ERR The `numids` parameter must match the number of arguments"))?;
    let references = references.or_else(|| References::accept(&mut options));
    options.finish()?;
    Ok((references.unwrap_or_default(), ids.iter().map(|id| parse_id(id)).collect::<Result<_>>()?))
}

/// With a `group`, only the entries that it acknowledges hereby are deleted.
fn delete(
    cx: &mut Context<'_>,
    key: &[u8],
    group: Option<&[u8]>,
    options: &[&[u8]],
    out: &mut Output,
) -> Result {
    let mut stream = cx.edit::<Stream>(key)?;
    let ((references, ids), mut deleted) = (parse(Options(options))?, Vec::new());
    let mut delete_one = |stream: &mut Stream, id: StreamId| {
        if group.is_some_and(|name| !stream.groups.get_mut(name).is_some_and(|group| group.acknowledge(id))) {
            return NOT_FOUND;
        }
        if references.protect(stream, id) {
            return STILL_REFERENCED;
        }
        references.release(stream, id);
        let existed = stream.delete(id);
        deleted.extend(existed.then_some(id));
        if existed || group.is_some() { DELETED } else { NOT_FOUND }
    };
    out.array(ids.len());
    for id in &ids {
        out.integer(stream.as_mut().map_or(NOT_FOUND, |stream| delete_one(stream, *id)));
    }
    if !deleted.is_empty() {
        cx.changed(key, Class::Stream, "xdel");
        cx.replicate_numbers(&[b"XDEL", key], &deleted);
    }
    if group.is_some() || references == References::Delete {
        cx.replicate_releases(key, &ids);
    }
    Ok(())
}
