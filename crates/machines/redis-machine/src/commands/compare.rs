//! Conditions on a string's value, for `SET` and for deleting.

use xxhash_rust::xxh3::xxh3_64;

use crate::args::{Keyword, is};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::output::Output;
use crate::spec::flag::FAST;
use crate::spec::{Keys, Spec};
use crate::store::Blob;
use crate::trial::NoChange;
use crate::view::View;

pub(super) const CURRENT: &[Spec] = &[
    Spec::read("digest", 2, Keys::ONE, 0, |view, args, out| {
        out.optional(view.get::<Blob>(args[1])?.map(|value| digest(value).into_bytes()).as_deref());
        Ok(())
    }),
    Spec::write("delifeq", 3, Keys::ONE, FAST, |cx, args, out| {
        let is_equal = holds("ifeq", args[2], cx.get(args[1])?)?;
        out.flag(is_equal && cx.delete(args[1]));
        Ok(())
    })
    .tried_by(|view, args| try_delete_if(view, args[1], "ifeq", args[2])),
    Spec::write("delex", -2, Keys::ONE, 0, delex).tried_by(try_delex),
];

fn digest(value: &[u8]) -> String {
    format!("{:016x}", xxh3_64(value))
}

/// Whether `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE` holds. A missing value equals nothing.
pub(super) fn holds(condition: &str, operand: &[u8], value: Option<&Blob>) -> Result<bool> {
    let is_equal = match (condition, value) {
        (_, None) => false,
        ("ifeq" | "ifne", Some(value)) => **value == *operand,
        ("ifdeq" | "ifdne", Some(value)) if operand.len() == 16 => is(operand, &digest(value)),
        ("ifdeq" | "ifdne", _) => return Err(Error::new("must be exactly 16 hexadecimal characters")),
        _ => return Err(Error::new("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")),
    };
    Ok(is_equal == condition.ends_with("eq"))
}

fn try_delete_if<'a>(view: View<'a>, key: &[u8], condition: &str, operand: &[u8]) -> Option<NoChange<'a>> {
    let value = view.get(key).ok()?;
    let applies = holds(condition, operand, value).ok()?;
    NoChange::Zero.when(!applies || value.is_none())
}

fn try_delex<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    match args[2..] {
        [] => NoChange::Zero.if_missing(view, &args[1..]),
        [condition, operand] => try_delete_if(view, args[1], Keyword::new(condition).as_str(), operand),
        _ => None,
    }
}

fn delex(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let applies = match args[2..] {
        [] => true,
        [condition, operand] => {
            let value = cx
                .get(args[1])
                .map_err(|_| Error::new("Key should be of string type if conditions are specified"))?;
            holds(Keyword::new(condition).as_str(), operand, value)?
        }
        _ => return Err(Error::arity("delex")),
    };
    out.flag(applies && cx.delete(args[1]));
    Ok(())
}
