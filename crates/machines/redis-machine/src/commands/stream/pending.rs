//! A group's pending entries: listing, acknowledging and claiming them.

use super::syntax::{check_name, no_group, parse_end, parse_id, parse_start, write_entry, write_id};
use crate::args::{Options, at_least};
use crate::context::{Class, Context};
use crate::error::{Error, Result, excerpt};
use crate::long_script::COMPARISON_FUEL;
use crate::number::parse_i64;
use crate::output::Output;
use crate::spec::flag::{FAST, MAY_GROW};
use crate::spec::{Keys, Spec};
use crate::store::{Group, Stream, StreamId};
use crate::view::View;
use either::Either::{Left, Right};

pub(in crate::commands) const COMMANDS: &[Spec] = &[
    Spec::write("xack", -4, Keys::ONE, FAST, xack),
    Spec::read("xpending", -3, Keys::ONE, 0, xpending),
    Spec::write("xclaim", -6, Keys::ONE, MAY_GROW | FAST, xclaim),
    Spec::write("xautoclaim", -6, Keys::ONE, MAY_GROW | FAST, xautoclaim),
];

/// `XAUTOCLAIM` looks at this many pending entries for each one that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;

fn xack(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    if cx.view().has_7_4_results()
        && cx.get::<Stream>(args[1])?.is_none_or(|it| !it.groups.contains_key(args[2]))
    {
        out.count(0);
        return Ok(());
    }
    let ids = args[3..].iter().map(|id| parse_id(id)).collect::<Result<Vec<_>>>()?;
    let group = cx.edit::<Stream>(args[1])?.and_then(|stream| stream.groups.get_mut(args[2]));
    out.count(group.map_or(0, |group| ids.into_iter().filter(|id| group.acknowledge(*id)).count()));
    Ok(())
}

fn find_group<'a>(view: View<'a>, args: &[&[u8]]) -> Result<&'a Group> {
    view.get::<Stream>(args[1])?
        .and_then(|stream| stream.groups.get(args[2]))
        .ok_or_else(|| no_group(args[1], args[2]))
}

fn xpending(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    if args.len() == 3 {
        let group = find_group(view, args)?;
        view.caller.spend(group.consumers().len(), COMPARISON_FUEL);
        write_summary(group, out);
        return Ok(());
    }
    let mut options = Options(&args[3..]);
    let idle_min_ms = if options.accept("idle") { options.integer()? } else { 0 };
    let (start, end, count) =
        (options.bytes()?, options.bytes()?, usize::try_from(options.integer()?).unwrap_or(0));
    let (start, end, consumer) = (parse_start(start)?, parse_end(end)?, options.bytes().ok());
    options.finish()?;
    let group = find_group(view, args)?;
    let (pending, idle_ms) = (group.pending(), |time_ms: i64| view.now_ms.saturating_sub(time_ms).max(0));
    let candidates = match consumer {
        None => Left(pending.range(pending.ranks_between(&start, &end)).map(|(id, delivery)| (id, delivery))),
        Some(name) => {
            let own = group
                .consumers()
                .get(name)
                .into_iter()
                .flat_map(|it| it.pending.range(it.pending.ranks_between(&start, &end)));
            Right(own.filter_map(|(id, ())| Some((id, pending.get(id)?))))
        }
    };
    let listed = candidates
        .inspect(|_| view.caller.spend(1, COMPARISON_FUEL))
        .filter(|(_, delivery)| idle_ms(delivery.time_ms) >= idle_min_ms);
    let listed: Vec<_> = listed.take(count).collect();
    out.array(listed.len());
    for (id, delivery) in listed {
        out.array(4);
        write_id(*id, out);
        out.bulk(&delivery.consumer);
        out.integer(idle_ms(delivery.time_ms));
        out.count(delivery.count as usize);
    }
    Ok(())
}

fn write_summary(group: &Group, out: &mut Output) {
    out.array(4);
    out.count(group.pending().len());
    for bound in [group.pending().iter().next(), group.pending().iter().next_back()] {
        out.optional(bound.map(|(id, _)| id.to_string()).as_deref().map(str::as_bytes));
    }
    let owners: Vec<_> =
        group.consumers().iter().filter(|(_, consumer)| !consumer.pending.is_empty()).collect();
    if owners.is_empty() {
        out.null_array()
    } else {
        out.array(owners.len())
    }
    for (name, consumer) in owners {
        out.array(2);
        out.field_bytes(name).text(&consumer.pending.len().to_string());
    }
}

/// A consumer's attempt to take over pending entries.
struct Claim<'a> {
    key: &'a [u8],
    group: &'a [u8],
    consumer: &'a [u8],
    idle_min_ms: i64,
    delivered_ms: i64,
    delivery_count: Option<u64>,
    is_forced: bool,
    wants_ids_only: bool,
}

#[derive(PartialEq, Eq)]
enum Attempt {
    Claimed,
    /// The entry no longer exists, so it was removed from the pending list.
    Deleted,
    Skipped,
}

fn number(text: &[u8], what: &str) -> Result<i64> {
    parse_i64(text).ok_or_else(|| Error::new(format_args!("Invalid {what}")))
}

impl<'a> Claim<'a> {
    fn new(args: &[&'a [u8]], command: &str, now_ms: i64) -> Result<Claim<'a>> {
        check_name(args[3])?;
        Ok(Claim {
            key: args[1],
            group: args[2],
            consumer: args[3],
            idle_min_ms: number(args[4], &format!("min-idle-time argument for {command}"))?,
            delivered_ms: now_ms,
            delivery_count: None,
            is_forced: false,
            wants_ids_only: false,
        })
    }

    /// Creates the consumer, or notes that it is alive, whether or not it claims anything.
    fn begin(&self, cx: &mut Context<'_>) -> Result {
        if !cx.view().has_7_4_results() {
            return Ok(());
        }
        let now_ms = cx.clock_ms();
        let group = cx.edit::<Stream>(self.key)?.and_then(|stream| stream.groups.get_mut(self.group));
        if group.is_some_and(|group| group.see(self.consumer, now_ms)) {
            cx.notify(Class::Stream, "xgroup-createconsumer", self.key);
            cx.replicate(&[b"XGROUP", b"CREATECONSUMER", self.key, self.group, self.consumer]);
        }
        Ok(())
    }

    fn attempt(&self, cx: &mut Context<'_>, id: StreamId) -> Result<Attempt> {
        let (now_ms, records_activity) = (cx.clock_ms(), cx.view().is_redis_7_4());
        let stream = cx.edit::<Stream>(self.key)?.ok_or(Error::NO_SUCH_KEY)?;
        let exists = stream.entries.get(id).is_some();
        let group = stream.groups.get_mut(self.group).ok_or(Error::NO_SUCH_KEY)?;
        if !exists {
            if !group.acknowledge(id) {
                return Ok(Attempt::Skipped);
            }
            cx.replicate_numbers(&[b"XACK", self.key, self.group], &[id]);
            return Ok(Attempt::Deleted);
        }
        let count = match group.pending().get(&id) {
            Some(delivery) if now_ms.saturating_sub(delivery.time_ms).max(0) >= self.idle_min_ms => {
                delivery.count
            }
            None if self.is_forced => 1,
            _ => return Ok(Attempt::Skipped),
        };
        let is_new = group.see(self.consumer, now_ms);
        let count = self.delivery_count.unwrap_or(count.saturating_add((!self.wants_ids_only).into()));
        group.assign(id, self.consumer, self.delivered_ms, count);
        if records_activity {
            group.set_active(self.consumer, Some(now_ms));
        }
        if is_new {
            cx.notify(Class::Stream, "xgroup-createconsumer", self.key);
        }
        cx.replicate_deliveries(self.key, self.group, [id].into_iter());
        Ok(Attempt::Claimed)
    }

    fn write_claimed(&self, cx: &Context<'_>, ids: &[StreamId], out: &mut Output) -> Result {
        let stream = cx.get::<Stream>(self.key)?.ok_or(Error::NO_SUCH_KEY)?;
        out.array(ids.len());
        for id in ids {
            if self.wants_ids_only {
                write_id(*id, out)
            } else {
                write_entry(*id, stream.entries.get(*id).as_ref(), out)
            }
        }
        Ok(())
    }
}

fn xclaim(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (now_ms, mut last_id) = (cx.clock_ms(), find_group(cx.view(), args)?.last_id);
    let mut claim = Claim::new(args, "XCLAIM", now_ms)?;
    let ids: Vec<_> = args[5..].iter().map_while(|id| parse_id(id).ok()).collect();
    let mut options = Options(&args[5 + ids.len()..]);
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "force" => claim.is_forced = true,
            "justid" => claim.wants_ids_only = true,
            "idle" => {
                claim.delivered_ms =
                    now_ms.saturating_sub(number(options.bytes()?, "IDLE option argument for XCLAIM")?)
            }
            "time" => claim.delivered_ms = number(options.bytes()?, "TIME option argument for XCLAIM")?,
            "retrycount" => {
                claim.delivery_count =
                    number(options.bytes()?, "RETRYCOUNT option argument for XCLAIM")?.try_into().ok()
            }
            "lastid" => last_id = last_id.max(parse_id(options.bytes()?)?),
            _ => {
                return Err(Error::new(format_args!(
                    "Unrecognized XCLAIM option '{}'",
                    excerpt(word.as_bytes())
                )));
            }
        }
    }
    if !(0..=now_ms).contains(&claim.delivered_ms) {
        claim.delivered_ms = now_ms;
    }
    let group = cx.edit::<Stream>(claim.key)?.and_then(|stream| stream.groups.get_mut(claim.group));
    if group.is_some_and(|group| std::mem::replace(&mut group.last_id, last_id) != last_id) {
        cx.replicate_progress(claim.key, claim.group, false);
    }
    claim.begin(cx)?;
    let mut claimed = Vec::new();
    for id in ids {
        if claim.attempt(cx, id)? == Attempt::Claimed {
            claimed.push(id);
        }
    }
    claim.write_claimed(cx, &claimed, out)
}

fn xautoclaim(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    const BAD_COUNT: &str = "COUNT must be > 0";
    let mut claim = Claim::new(args, "XAUTOCLAIM", cx.clock_ms())?;
    let (start, mut count, mut options) = (parse_start(args[5])?, 100, Options(&args[6..]));
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "count" => count = at_least(options.bytes()?, 1, BAD_COUNT)?,
            "justid" => claim.wants_ids_only = true,
            _ => return Err(Error::SYNTAX),
        }
    }
    if count > i64::MAX as usize / size_of::<StreamId>() {
        return Err(Error::new(BAD_COUNT));
    }
    let pending = find_group(cx.view(), args)?.pending().clone();
    claim.begin(cx)?;
    let mut candidates =
        pending.range(pending.partition_point(|id| *id < start)..usize::MAX).map(|(id, _)| *id);
    let (mut claimed, mut deleted) = (Vec::new(), Vec::new());
    for id in candidates.by_ref().take(count * ATTEMPTS_PER_CLAIM) {
        match claim.attempt(cx, id)? {
            Attempt::Claimed => claimed.push(id),
            Attempt::Deleted => deleted.push(id),
            Attempt::Skipped => {}
        }
        if claimed.len() + deleted.len() == count {
            break;
        }
    }
    out.array(3);
    write_id(candidates.next().unwrap_or(StreamId::MIN), out);
    claim.write_claimed(cx, &claimed, out)?;
    out.array(deleted.len());
    deleted.into_iter().for_each(|id| write_id(id, out));
    Ok(())
}
