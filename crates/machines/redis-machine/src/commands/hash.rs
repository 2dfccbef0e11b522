//! Hashes.

use super::scan::{Sample, ScanOptions};
use crate::args::{float, integer};
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::long_script::{ELEMENT_FUEL, LOOKUP_FUEL};
use crate::number::{add_decimals, parse_f64, parse_i64};
use crate::output::Output;
use crate::spec::flag::{BLIND, FAST, GROWS};
use crate::spec::{Keys, Spec};
use crate::store::{Element, Field, Hash, LiveFields};
use crate::trial::NoChange;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("hset", -4, Keys::ONE, GROWS | BLIND | FAST, hset),
    Spec::write("hmset", -4, Keys::ONE, GROWS | BLIND | FAST, hmset),
    Spec::write("hsetnx", 4, Keys::ONE, GROWS | BLIND | FAST, hsetnx)
        .tried_by(|view, args| NoChange::Zero.when(field(view, args).ok()?.is_some())),
    Spec::write("hdel", -3, Keys::ONE, BLIND | FAST, hdel).tried_by(try_hdel),
    Spec::write("hincrby", 4, Keys::ONE, GROWS | FAST, hincrby),
    Spec::write("hincrbyfloat", 4, Keys::ONE, GROWS | FAST, hincrbyfloat),
    Spec::read("hget", 3, Keys::ONE, FAST, hget),
    Spec::read("hmget", -3, Keys::ONE, FAST, hmget),
    Spec::read("hexists", 3, Keys::ONE, FAST, hexists),
    Spec::read("hstrlen", 3, Keys::ONE, FAST, hstrlen),
    Spec::read("hlen", 2, Keys::ONE, FAST, hlen),
    Spec::read("hgetall", 2, Keys::ONE, 0, hgetall),
    Spec::read("hkeys", 2, Keys::ONE, 0, |view, args, out| list_column(view, args[1], 0, out)),
    Spec::read("hvals", 2, Keys::ONE, 0, |view, args, out| list_column(view, args[1], 1, out)),
    Spec::read("hrandfield", -2, Keys::ONE, 0, hrandfield),
    Spec::read("hscan", -3, Keys::ONE, 0, hscan),
];

/// Returns how many fields are new.
fn set_fields(cx: &mut Context<'_>, args: &[&[u8]]) -> Result<usize> {
    let (pairs, []) = args[2..].as_chunks() else {
        return Err(Error::arity(&excerpt(args[0]).to_lowercase()));
    };
    let hash = cx.edit_or_create::<Hash>(args[1])?;
    let added = hash.insert_all(pairs);
    for [field, _] in pairs {
        hash.persist(field);
    }
    cx.changed(args[1], Class::Hash, "hset");
    Ok(added)
}

fn hset(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(set_fields(cx, args)?);
    Ok(())
}

fn hmset(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    set_fields(cx, args)?;
    out.ok();
    Ok(())
}

fn hsetnx(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let exists = field(cx.view(), args)?.is_some();
    out.count(if exists { 0 } else { set_fields(cx, args)? });
    Ok(())
}

fn hdel(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let removed = cx.edit::<Hash>(args[1])?.map_or(0, |hash| hash.remove_all(&args[2..]));
    if removed > 0 {
        cx.changed(args[1], Class::Hash, "hdel");
    }
    out.count(removed);
    Ok(())
}

fn try_hdel<'a>(view: View<'a>, args: &[&[u8]]) -> Option<NoChange<'a>> {
    let Some(hash) = view.hash(args[1]).ok()? else { return Some(NoChange::Zero) };
    NoChange::Zero.when(args[2..].iter().all(|field| hash.get(field).is_none()))
}

fn hincrby(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let amount = integer(args[3])?;
    let old = field(cx.view(), args)?
        .map_or(Some(0), |old| parse_i64(&old))
        .ok_or(Error::fixed("ERR hash value is not an integer"))?;
    let sum = old.checked_add(amount).ok_or(Error::OVERFLOW)?;
    cx.edit_or_create::<Hash>(args[1])?.insert(args[2], sum.to_string().as_bytes());
    cx.changed(args[1], Class::Hash, "hincrby");
    cx.replicate_fields(args[1], [args[2]]);
    out.integer(sum);
    Ok(())
}

fn hincrbyfloat(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    if float(args[3])?.is_infinite() {
        return Err(Error::new("value is NaN or Infinity"));
    }
    let old = field(cx.view(), args)?.unwrap_or(Element::Bytes(b"0"));
    parse_f64(&old).ok_or(Error::fixed("ERR hash value is not a float"))?;
    let sum = add_decimals(&old, args[3], out.notation).ok_or(Error::NOT_FINITE)?;
    cx.edit_or_create::<Hash>(args[1])?.insert(args[2], sum.as_bytes());
    cx.changed(args[1], Class::Hash, "hincrbyfloat");
    cx.replicate_fields(args[1], [args[2]]);
    out.text(&sum);
    Ok(())
}

/// The value of the field `args[2]` in the hash `args[1]`.
fn field<'a>(view: View<'a>, args: &[&[u8]]) -> Result<Option<Element<'a>>> {
    Ok(view.hash(args[1])?.and_then(|hash| hash.get(args[2])))
}

fn hget(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.optional(field(view, args)?.as_deref());
    Ok(())
}

fn hmget(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let hash = view.hash(args[1])?;
    out.array(args.len() - 2);
    let Some(hash) = hash else {
        args[2..].iter().for_each(|_| out.null());
        return Ok(());
    };
    for (field, value) in args[2..].iter().zip(hash.stored.get_each(&args[2..])) {
        out.optional(value.filter(|_| hash.shows(field)).as_deref());
    }
    Ok(())
}

fn hexists(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.flag(field(view, args)?.is_some());
    Ok(())
}

fn hstrlen(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(field(view, args)?.map_or(0, |value| value.len()));
    Ok(())
}

fn hlen(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.count(view.hash(args[1])?.map_or(0, LiveFields::len));
    Ok(())
}

fn listing<'a>(view: View<'_>, hash: Option<LiveFields<'a>>) -> Vec<Field<'a>> {
    view.caller.spend(hash.map_or(0, |hash| hash.expired), ELEMENT_FUEL);
    hash.map_or_else(Vec::new, LiveFields::listing)
}

fn hgetall(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let fields = listing(view, view.hash(args[1])?);
    out.map(fields.len());
    fields.iter().for_each(|field| out.field_bytes(&field.name).bulk(&field.value));
    Ok(())
}

fn list_column(view: View<'_>, key: &[u8], column: usize, out: &mut Output) -> Result {
    out.bulks(listing(view, view.hash(key)?).iter().map(|field| [field.name, field.value][column]));
    Ok(())
}

fn draw<'a>(view: View<'_>, hash: LiveFields<'a>, sample: &Sample) -> Vec<Field<'a>> {
    let len = hash.stored.len();
    if hash.expired == 0 {
        return sample.ranks(view.caller, len).into_iter().filter_map(|rank| hash.at(rank)).collect();
    }
    if sample.len() > hash.len() / 4 {
        view.caller.spend(len, ELEMENT_FUEL);
        let fields = Vec::from_iter(hash.iter());
        return sample.ranks(view.caller, fields.len()).into_iter().map(|rank| fields[rank]).collect();
    }
    let candidates = std::iter::repeat_with(|| view.caller.random(len));
    view.caller.spend(sample.len() * len / hash.len().max(1), LOOKUP_FUEL);
    sample.first_of(candidates.filter_map(|rank| Some((rank, hash.at(rank)?))))
}

fn hrandfield(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let sample = (args.len() > 2).then(|| Sample::parse(&args[2..], Some("withvalues"))).transpose()?;
    let hash = view.hash(args[1])?;
    let Some(sample) = sample else {
        if hash.is_none() {
            // It has always drawn a number, and the batch's later commands get the next ones.
            view.caller.random(0);
        }
        let fields = hash.map_or_else(Vec::new, |hash| draw(view, hash, &Sample::ONE));
        out.optional(fields.first().map(|field| &*field.name));
        return Ok(());
    };
    let fields = hash.map_or_else(Vec::new, |hash| draw(view, hash, &sample));
    if sample.with_values {
        out.pairs(fields.len())
    } else {
        out.array(fields.len())
    }
    for field in fields {
        if sample.with_values {
            out.pair();
            out.bulk(&field.name);
            out.bulk(&field.value);
        } else {
            out.bulk(&field.name);
        }
    }
    Ok(())
}

fn hscan(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let options = ScanOptions::parse(&args[2..], view.has_current_commands().then_some("novalues"))?;
    let hash = view.hash(args[1])?;
    let (next, mut fields) = match hash {
        Some(hash) if !options.is_one_step(hash.stored.len()) => {
            hash.stored.scan(options.cursor, options.count)
        }
        hash => (0, listing(view, hash)),
    };
    fields.retain(|field| options.matches(&field.name) && hash.is_some_and(|hash| hash.shows(&field.name)));
    ScanOptions::start_reply(next, out);
    if options.has_only_names {
        out.bulks(fields.iter().map(|field| field.name));
    } else {
        out.array(2 * fields.len());
        fields.iter().for_each(|field| out.field_bytes(&field.name).bulk(&field.value));
    }
    Ok(())
}
