//! `DUMP` and `RESTORE`, in Redis' own format.

use crate::args::{Options, integer};
use crate::context::{Class, Context};
use crate::error::{Error, Result};
use crate::growth;
use crate::output::Output;
use crate::rdb::{self, RdbError};
use crate::spec::flag::{BLIND, GROWS};
use crate::spec::{Keys, Spec};
use crate::store::{Group, Kind, Stream};
use crate::usage;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::read("dump", 2, Keys::ONE, 0, dump),
    Spec::write("restore", -4, Keys::ONE, GROWS | BLIND, restore),
];

fn dump(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.optional(view.entry(args[1]).map(|entry| rdb::dump_value(&entry.value)).as_deref());
    Ok(())
}

fn restore(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (key, now_ms, mut options) = (args[1], cx.now_ms(), Options(&args[4..]));
    let (mut replaces, mut base_ms, mut idle_seconds, mut frequency) = (false, now_ms, None, None);
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "replace" => replaces = true,
            "absttl" => base_ms = 0,
            "idletime" if frequency.is_none() => {
                idle_seconds = Some(
                    u32::try_from(options.integer()?)
                        .map_err(|_| Error::new("Invalid IDLETIME value, must be >= 0"))?,
                );
            }
            "freq" if idle_seconds.is_none() => {
                frequency = Some(
                    u8::try_from(options.integer()?)
                        .map_err(|_| Error::new("Invalid FREQ value, must be >= 0 and <= 255"))?,
                );
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    if !replaces && cx.entry(key).is_some() {
        return Err(Error::fixed("BUSYKEY Target key name already exists."));
    }
    let expires_ms = match integer(args[2])? {
        ..0 => return Err(Error::new("Invalid TTL value, must be >= 0")),
        0 => None,
        ttl_ms => Some(ttl_ms.saturating_add(base_ms)),
    };
    let body =
        rdb::open_payload(args[3]).ok_or(Error::fixed("ERR DUMP payload version or checksum are wrong"))?;
    if rdb::is_newer_than_7_2(body) && !cx.view().has_current_commands() {
        return Err(Error::new("Bad data format"));
    }
    // Redis' encoding of a value can be larger than ours.
    let decompressed_bytes_max = growth::room_for_result(cx, key).saturating_mul(2);
    let mut value = rdb::restore_value(body, decompressed_bytes_max).map_err(|error| match error {
        RdbError::NoRoom => growth::RESULT_TOO_LARGE,
        _ => Error::new("Bad data format"),
    })?;
    if let (Some(stream), false) = (Stream::of_mut(&mut value), cx.view().is_redis_7_4()) {
        stream.groups.change_each(Group::forget_activity);
    }
    out.ok();
    if expires_ms.is_some_and(|ms| ms < now_ms) {
        cx.delete(key);
        return Ok(());
    }
    growth::check_result(cx, key, &value)?;
    cx.put_new(key, value, expires_ms);
    let given_usage = usage::given(&cx.state.settings, idle_seconds, frequency, cx.clock_ms());
    if let Some((entry, usage)) = cx.database().get_mut(key).zip(given_usage) {
        entry.usage = usage;
    }
    cx.changed(key, Class::Generic, "restore");
    Ok(())
}
