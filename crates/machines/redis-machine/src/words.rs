//! The quoting of inline commands and of `redis.conf`.

/// Splits at white space, with quotes and escapes as in `redis-cli`.
pub fn split_words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut rest, mut words) = (line.trim_ascii_start(), Vec::new());
    while !rest.is_empty() {
        let plain = rest.iter().position(|byte| byte.is_ascii_whitespace() || b"\"'".contains(byte));
        let mut word = rest.split_off(..plain.unwrap_or(rest.len()))?.to_vec();
        if let [quote @ (b'"' | b'\''), quoted @ ..] = rest {
            rest = read_quoted(*quote, quoted, &mut word)
                .filter(|after| after.first().is_none_or(u8::is_ascii_whitespace))?;
        }
        words.push(word);
        rest = rest.trim_ascii_start();
    }
    Some(words)
}

/// Appends the text up to the closing quote, and returns what follows that.
fn read_quoted<'a>(quote: u8, mut text: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    let hex = |digit: &u8| char::from(*digit).to_digit(16).unwrap_or(0) as u8;
    loop {
        let (byte, rest) = match (quote, text) {
            (b'"', [b'\\', b'x', high, low, rest @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex(high) << 4 | hex(low), rest)
            }
            (b'"', [b'\\', escape, rest @ ..]) => (
                b"nrtba".iter().position(|name| name == escape).map_or(*escape, |at| b"\n\r\t\x08\x07"[at]),
                rest,
            ),
            (b'\'', [b'\\', b'\'', rest @ ..]) => (b'\'', rest),
            (_, [byte, rest @ ..]) if *byte == quote => return Some(rest),
            (_, [byte, rest @ ..]) => (*byte, rest),
            (_, []) => return None,
        };
        word.push(byte);
        text = rest;
    }
}
