//! Publish and subscribe. Subscriptions are replicated, so counts cover the whole cluster.

use bytes::Bytes;
use state_machine::Feature;

use crate::clients::Topic::{self, Channel, Pattern, ShardChannel};
use crate::clients::size_of_names;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::glob::Glob;
use crate::output::Output;
use crate::rights::Access;
use crate::spec::flag::{FAST, NO_SCRIPT};
use crate::spec::{Keys, Spec};
use crate::view::{Caller, View};

const NONE: Keys = Keys::None;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::logged("subscribe", -2, NONE, NO_SCRIPT, |cx, args, out| subscribe(cx, args, out, Channel)),
    Spec::logged("psubscribe", -2, NONE, NO_SCRIPT, |cx, args, out| subscribe(cx, args, out, Pattern)),
    Spec::logged("ssubscribe", -2, NONE, NO_SCRIPT, |cx, args, out| subscribe(cx, args, out, ShardChannel)),
    Spec::logged("unsubscribe", -1, NONE, NO_SCRIPT, |cx, args, out| unsubscribe(cx, args, out, Channel)),
    Spec::logged("punsubscribe", -1, NONE, NO_SCRIPT, |cx, args, out| unsubscribe(cx, args, out, Pattern)),
    Spec::logged("sunsubscribe", -1, NONE, NO_SCRIPT, |cx, args, out| {
        unsubscribe(cx, args, out, ShardChannel)
    }),
    Spec::logged("publish", 3, NONE, FAST, publish),
    Spec::logged("spublish", 3, NONE, FAST, spublish),
    Spec::subcommands("pubsub"),
    Spec::query("pubsub|channels", -2, 0, |view, args, out| channels(view, args, out, Channel)),
    Spec::query("pubsub|shardchannels", -2, 0, |view, args, out| channels(view, args, out, ShardChannel)),
    Spec::query("pubsub|numsub", -2, 0, |view, args, out| numsub(view, args, out, Channel)),
    Spec::query("pubsub|shardnumsub", -2, 0, |view, args, out| numsub(view, args, out, ShardChannel)),
    Spec::query("pubsub|numpat", 2, 0, numpat),
    Spec::front_end("pubsub|help", 2, 0),
];

fn check_channel(caller: &Caller<'_>, access: Access, topic: Topic, name: &[u8]) -> Result {
    let is_allowed = caller.rights.is_none_or(|rights| match topic {
        Pattern => rights.allows_channel_pattern(name),
        Channel | ShardChannel => rights.allows_channel(access, name),
    });
    is_allowed.then_some(()).ok_or(Error::CHANNEL_DENIED)
}

fn confirm(cx: &Context<'_>, command: &[u8], topic: Topic, name: Option<&[u8]>, out: &mut Output) {
    let [channels, patterns, shard_channels] = cx.state.clients.subscription_counts(cx.caller.client);
    out.push(3);
    out.bulk(&command.to_ascii_lowercase());
    out.optional(name);
    out.count(if topic == ShardChannel { shard_channels } else { channels + patterns });
}

fn subscribe(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, topic: Topic) -> Result {
    let may_be_event = topic != ShardChannel && cx.at.has(Feature::SentinelListeners);
    for name in &args[1..] {
        if !(may_be_event && cx.caller.rights.is_some_and(|it| it.hears_event(name, topic == Pattern))) {
            check_channel(&cx.caller, Access::Read, topic, name)?;
        }
    }
    if topic == Pattern {
        args[1..].iter().try_for_each(|pattern| Glob::check(pattern))?;
    }
    cx.state.check_client_room(cx.caller.client, size_of_names(args[1..].iter().copied()))?;
    for name in &args[1..] {
        cx.state.clients.subscribe(cx.caller.client, topic, Bytes::copy_from_slice(name));
        confirm(cx, args[0], topic, Some(name), out);
    }
    Ok(())
}

fn unsubscribe(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, topic: Topic) -> Result {
    let mut names: Vec<_> = args[1..].iter().map(|name| Bytes::copy_from_slice(name)).collect();
    if names.is_empty()
        && let Some(session) = cx.state.clients.sessions().get(&cx.caller.client)
    {
        names.extend(session.subscriptions[topic as usize].iter().cloned());
    }
    if names.is_empty() {
        confirm(cx, args[0], topic, None, out);
    }
    for name in names {
        cx.state.clients.unsubscribe(cx.caller.client, topic, &name);
        confirm(cx, args[0], topic, Some(&name), out);
    }
    Ok(())
}

fn publish(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    check_channel(&cx.caller, Access::Write, Channel, args[1])?;
    out.count(cx.publish(args[1], args[2]));
    Ok(())
}

fn spublish(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    check_channel(&cx.caller, Access::Write, ShardChannel, args[1])?;
    out.count(cx.publish_to(ShardChannel, "smessage", args[1], args[2]));
    Ok(())
}

fn channels(view: View<'_>, args: &[&[u8]], out: &mut Output, topic: Topic) -> Result {
    if args.len() > 3 {
        return Err(Error::SYNTAX);
    }
    let pattern = Glob::new(args.get(2).copied().unwrap_or(b"*"))?;
    let is_listed =
        |name: &&[u8]| pattern.matches(name) && check_channel(view.caller, Access::Read, topic, name).is_ok();
    let names: Vec<_> =
        view.state.clients.subscribers(topic).keys().map(|name| &**name).filter(is_listed).collect();
    out.bulks(names.into_iter());
    Ok(())
}

fn numsub(view: View<'_>, args: &[&[u8]], out: &mut Output, topic: Topic) -> Result {
    out.array((args.len() - 2) * 2);
    for name in &args[2..] {
        out.field_bytes(name)
            .count(view.state.clients.subscribers(topic).get(*name).map_or(0, |clients| clients.len()));
    }
    Ok(())
}

fn numpat(view: View<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    out.count(view.state.clients.subscribers(Pattern).len());
    Ok(())
}
