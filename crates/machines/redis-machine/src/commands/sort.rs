//! `SORT` and `SORT_RO`.

use std::cmp::Ordering;
use std::ops::Range;

use crate::args::Options;
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::growth;
use crate::limits::{COMMAND_BYTES_MAX, REPEATS_MAX, REPLY_BYTES_MAX};
use crate::long_script::LOOKUP_FUEL;
use crate::number::parse_f64;
use crate::output::Output;
use crate::rights::{Access, Rights};
use crate::spec::flag::GROWS;
use crate::spec::{Keys, Spec};
use crate::store::{Blob, Element, End, Kind, List, Value};
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::write("sort", -2, Keys::OptionalDestination(2), GROWS, sort),
    Spec::read("sort_ro", -2, Keys::ONE, 0, sort_ro),
];

#[derive(Default)]
struct Query<'a> {
    by: Option<&'a [u8]>,
    gets: Vec<&'a [u8]>,
    limit: Option<(i64, i64)>,
    is_descending: bool,
    is_alphabetic: bool,
    destination: Option<&'a [u8]>,
}

#[derive(PartialEq, PartialOrd)]
enum Weight<'a> {
    Number(f64),
    Text(Option<Element<'a>>),
}

impl<'a> Query<'a> {
    fn parse(args: &'a [&'a [u8]]) -> Result<Query<'a>> {
        let (mut query, mut options) = (Query::default(), Options(&args[2..]));
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "asc" => query.is_descending = false,
                "desc" => query.is_descending = true,
                "alpha" => query.is_alphabetic = true,
                "limit" => query.limit = Some((options.integer()?, options.integer()?)),
                "by" => query.by = Some(options.bytes()?),
                "get" => query.gets.push(options.bytes()?),
                "store" => query.destination = Some(options.bytes()?),
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(query)
    }

    fn run<'v>(&self, view: View<'v>, key: &[u8]) -> Result<Vec<Option<Element<'v>>>> {
        let is_denied = |rights: &Rights| {
            // A pattern without `*` names no key.
            let needs_keys = |by: &[u8]| rights.acl.is_none() || by.contains(&b'*');
            (self.by.is_some_and(needs_keys) || !self.gets.is_empty())
                && !rights.allows_prefix(Access::Read, b"")
        };
        if view.caller.rights.is_some_and(is_denied) {
            return Err(Error::new("BY and GET options of SORT denied due to insufficient ACL permissions."));
        }
        if self.by.iter().chain(&self.gets).any(|pattern| pattern.contains(&b'*')) {
            view.caller.refuse_in_cluster("A BY or GET pattern of SORT")?;
        }
        let items = self.order(view, key)?;

        if self.gets.is_empty() {
            return Ok(items.into_iter().map(Some).collect());
        }
        if items.len().saturating_mul(self.gets.len()) as u64 > REPEATS_MAX {
            return Err(Error::REPLY_TOO_LONG);
        }
        Ok(items
            .iter()
            .flat_map(|item| self.gets.iter().map(|pattern| look_up(view, pattern, *item)))
            .collect())
    }

    /// The ranks that `LIMIT` chooses among `len` elements in ascending order.
    fn window(&self, len: usize) -> Range<usize> {
        let (offset, count) = self.limit.unwrap_or((0, -1));
        let start = usize::try_from(offset).unwrap_or(0).min(len);
        let end = start + usize::try_from(count).unwrap_or(usize::MAX).min(len - start);
        if self.is_descending { len - end..len - start } else { start..end }
    }

    /// The chosen elements in their order.
    fn order<'v>(&self, view: View<'v>, key: &[u8]) -> Result<Vec<Element<'v>>> {
        let sorts = self.by.is_none_or(|pattern| pattern.contains(&b'*'));
        let needed = |len: usize| if sorts { 0..len } else { self.window(len) };
        let mut items: Vec<Element<'v>> = match view.entry(key).map(|entry| &entry.value) {
            None => Vec::new(),
            Some(Value::List(list)) => list.range(needed(list.len())).collect(),
            Some(Value::SortedSet(set)) => set.range(needed(set.len())).map(|(member, _)| member).collect(),
            Some(Value::Set(set)) => {
                let mut members: Vec<Element<'v>> = set.iter().collect();
                view.caller.spend(members.len(), LOOKUP_FUEL);
                members.sort_unstable();
                members[needed(set.len())].to_vec()
            }
            Some(_) => return Err(Error::WRONG_TYPE),
        };
        view.caller.spend(items.len() * (1 + self.gets.len()), LOOKUP_FUEL);
        if sorts {
            let mut weighed =
                items.iter().map(|item| Ok((self.weigh(view, *item)?, *item))).collect::<Result<Vec<_>>>()?;
            weighed.sort_by(|left, right| left.partial_cmp(right).unwrap_or(Ordering::Equal));
            items = weighed.drain(self.window(items.len())).map(|(_, item)| item).collect();
        }
        if self.is_descending {
            items.reverse();
        }
        Ok(items)
    }

    fn weigh<'v>(&self, view: View<'v>, item: Element<'v>) -> Result<Weight<'v>> {
        let text = self.by.map_or(Some(item), |pattern| look_up(view, pattern, item));
        if self.is_alphabetic {
            return Ok(Weight::Text(text));
        }
        let number = text.filter(|text| !text.is_empty()).map_or(Some(0.0), |text| parse_f64(&text));
        number
            .map(Weight::Number)
            .ok_or(Error::fixed("ERR One or more scores can't be converted into double"))
    }
}

/// Resolves `#`, `prefix*suffix` or `prefix*suffix->field` for an element.
fn look_up<'v>(view: View<'v>, pattern: &[u8], item: Element<'v>) -> Option<Element<'v>> {
    if pattern == b"#" {
        return Some(item);
    }
    let star = pattern.iter().position(|byte| *byte == b'*')?;
    let (prefix, rest) = (&pattern[..star], &pattern[star + 1..]);
    match rest.windows(2).position(|pair| pair == b"->").filter(|arrow| arrow + 2 < rest.len()) {
        Some(arrow) => view.hash(&[prefix, &item, &rest[..arrow]].concat()).ok()??.get(&rest[arrow + 2..]),
        None => view.get::<Blob>(&[prefix, &item, rest].concat()).ok()?.map(|string| Element::Bytes(string)),
    }
}

fn sort_ro(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let query = Query::parse(args)?;
    if query.destination.is_some() {
        return Err(Error::SYNTAX);
    }
    let elements = query.run(view, args[1])?;
    out.array(elements.len());
    elements.into_iter().for_each(|element| out.optional(element.as_deref()));
    Ok(())
}

fn sort(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let query = Query::parse(args)?;
    let Some(destination) = query.destination else { return sort_ro(cx.view(), args, out) };
    cx.caller.check_key(Access::Write, destination)?;
    let (elements, mut list) = (query.run(cx.view(), args[1])?, List::default());
    let sizes = || elements.iter().flatten().map(|element| element.len());
    if sizes().any(|size| size > COMMAND_BYTES_MAX) || sizes().sum::<usize>() > REPLY_BYTES_MAX {
        return Err(Error::new("the result of SORT is too large to store"));
    }
    // `GET` can repeat one large string for every element.
    if sizes().sum::<usize>() as u64 > growth::room_for_result(cx, destination) {
        return Err(growth::RESULT_TOO_LARGE);
    }
    list.push_all(End::Back, elements.into_iter().map(Option::unwrap_or_default));
    out.count(list.len());
    cx.store(destination, list.into_value(), Class::List, "sortstore")
}
