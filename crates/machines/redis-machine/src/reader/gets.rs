//! Answers a pipeline of `GET`s with one pass through the keys, and without looking each command up.

use crate::output::Output;
use crate::request::Cursor;
use crate::settings::Policy;
use crate::store::{PREFETCH_MAX, Value};
use crate::view::View;

/// Answers the `GET`s at the cursor, and moves it past them. It stops before one that needs more than a lookup: its key has expired or is
/// no string, or its value would take the replies beyond `bytes_max`.
pub(super) fn read_gets(
    view: View<'_>,
    cursor: &mut Cursor<'_>,
    bytes_max: usize,
    out: &mut Output,
    ends: &mut Vec<usize>,
) {
    let View { state, caller, now_ms } = view;
    let reports_uses = matches!(state.settings.policy, Policy::Lru | Policy::Lfu);
    if reports_uses || caller.rights.is_some() || state.ownership.is_some() {
        return;
    }
    loop {
        let (mut keys, mut ahead, mut count) = ([&b""[..]; PREFETCH_MAX], *cursor, 0);
        while count < PREFETCH_MAX
            && let Some(key) = ahead.take_get()
        {
            (keys[count], count) = (key, count + 1);
        }
        if count < 2 {
            return;
        }
        let mut entries = [None; PREFETCH_MAX];
        view.database().get_many(&keys[..count], &mut entries);
        for (done, entry) in entries[..count].iter().enumerate() {
            let value = match entry.map(|entry| (&entry.value, entry.is_expired(now_ms))) {
                None => Some(None),
                Some((Value::String(value), false)) => Some(Some(&**value)),
                Some(_) => None,
            };
            let Some(value) = value.filter(|it| out.bytes.len() + it.map_or(0, <[u8]>::len) < bytes_max / 2)
            else {
                return (0..done).for_each(|_| _ = cursor.skip());
            };
            let counter = if value.is_some() { &caller.hits } else { &caller.misses };
            counter.set(counter.get() + 1);
            out.optional(value);
            ends.push(out.bytes.len());
        }
        *cursor = ahead;
    }
}

#[cfg(test)]
mod tests {
    use crate::store::{Entry, Value};
    use crate::{Batch, Reader};

    #[test]
    fn a_pipeline_of_gets_is_answered_as_each_of_them_is_alone() {
        let (reader, key) = (Reader::default(), |number: u32| format!("key{number}").into_bytes());
        for number in (0..3_000).filter(|number| number % 3 > 0) {
            let value =
                if number % 100 == 1 { Value::Set(Default::default()) } else { Value::string(&key(number)) };
            reader.write().databases[0]
                .insert(&key(number), Entry::new(value, (number % 70 == 2).then_some(5), 0));
        }
        reader.write().now_ms = 9;
        let read = |numbers: std::ops::Range<u32>| {
            let mut batch = Batch::default();
            numbers.for_each(|number| batch.commands.push(&[b"GeT", &key(number)]));
            reader.lock().read(&batch, 9, 0).unwrap()
        };
        for first in (0..3_000).step_by(40) {
            let mut alone = read(first..first);
            (first..first + 40).for_each(|number| alone.append(read(number..number + 1)));
            assert_eq!(read(first..first + 40), alone);
        }
    }
}
