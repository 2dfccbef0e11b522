//! A record of everything that is sent, which shows where two runs of a seed part.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::time::Duration;

/// How many bytes are shown on each side of a difference.
const CONTEXT_BYTES: usize = 120;

#[derive(PartialEq)]
struct Sent<'a> {
    at: Duration,
    from: Ipv4Addr,
    bytes: &'a [u8],
}

/// Describes the first message in which two captures differ, with a line for each.
pub fn first_difference(mut one: &[u8], mut other: &[u8]) -> Option<String> {
    let pairs = std::iter::from_fn(|| read(&mut one).zip(read(&mut other)));
    let (one, other) = pairs.into_iter().find(|(one, other)| one != other)?;
    let common = one.bytes.iter().zip(other.bytes).take_while(|(a, b)| a == b).count();
    let line = |Sent { at, from, bytes }| {
        let shown = &bytes[common.saturating_sub(CONTEXT_BYTES)..bytes.len().min(common + CONTEXT_BYTES)];
        format!("at {at:?}, {from} sends {}", shown.escape_ascii())
    };
    Some([one, other].map(line).join("\n"))
}

pub(crate) fn write(capture: &mut dyn Write, at: Duration, from: Ipv4Addr, bytes: &[u8]) -> io::Result<()> {
    let parts =
        [&(at.as_nanos() as u64).to_le_bytes()[..], &from.octets(), &bytes.len().to_le_bytes(), bytes];
    parts.iter().try_for_each(|part| capture.write_all(part))
}

fn read<'a>(capture: &mut &'a [u8]) -> Option<Sent<'a>> {
    let (at, rest) = capture.split_first_chunk()?;
    let (from, rest) = rest.split_first_chunk::<4>()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (bytes, rest) = rest.split_at_checked(usize::from_le_bytes(*len))?;
    *capture = rest;
    Some(Sent { at: Duration::from_nanos(u64::from_le_bytes(*at)), from: (*from).into(), bytes })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn capture(messages: &[(u64, &str)]) -> Vec<u8> {
        let mut capture = Vec::new();
        for (ms, text) in messages {
            write(&mut capture, Duration::from_millis(*ms), Ipv4Addr::LOCALHOST, text.as_bytes()).unwrap();
        }
        capture
    }

    #[test]
    fn the_first_message_with_other_bytes_or_another_time_is_named() {
        let one = capture(&[(1, "a"), (2, "b\n"), (3, "c")]);
        assert_eq!(first_difference(&one, &one), None);
        assert_eq!(
            first_difference(&one, &capture(&[(1, "a"), (2, "bb"), (3, "d")])).unwrap(),
            "at 2ms, 127.0.0.1 sends b\\n\nat 2ms, 127.0.0.1 sends bb"
        );
        assert!(first_difference(&one, &capture(&[(2, "a")])).unwrap().starts_with("at 1ms"));
    }
}
