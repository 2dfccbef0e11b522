//! Finds the elements of an array: the replies in that of an `EXEC`, or the keys of a listing.

use redis_machine::parse_i64;

/// The elements of an array that the machine has written. Any other reply has none.
pub(crate) fn elements(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest =
        header(reply).filter(|(kind, ..)| *kind == b'*').map_or(&[][..], |(.., len)| &reply[len..]);
    std::iter::from_fn(move || rest.split_off(..value_len(rest)?))
}

/// The type of the first value, the count or length that it announces, and the length of that line.
fn header(bytes: &[u8]) -> Option<(u8, Option<usize>, usize)> {
    let end = bytes.iter().position(|byte| *byte == b'\r')?;
    let number = parse_i64(bytes.get(1..end)?).and_then(|number| usize::try_from(number).ok());
    Some((bytes[0], number, bytes.len().min(end + 2)))
}

fn value_len(bytes: &[u8]) -> Option<usize> {
    let mut len = 0;
    let mut missing = 1_usize;
    while missing > 0 {
        let (kind, number, line_len) = header(bytes.get(len..)?)?;
        len += line_len;
        missing -= 1;
        match (kind, number) {
            (b'$' | b'=', Some(text_len)) => len += text_len + 2,
            (b'*' | b'~' | b'>', Some(count)) => missing += count,
            (b'%', Some(pairs)) => missing += 2 * pairs,
            _ => {}
        }
    }
    Some(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_values_and_texts_that_look_like_errors_are_one_element_each() {
        let parts =
            ["+OK\r\n", "$4\r\n\r\n-x\r\n", "$-1\r\n", "*2\r\n-ERR a\r\n%1\r\n:1\r\n_\r\n", "-ERR b\r\n"];
        let reply = format!("*5\r\n{}", parts.concat());
        assert_eq!(Vec::from_iter(elements(reply.as_bytes())), parts.map(str::as_bytes));
        for aborted in ["*-1\r\n", "_\r\n", "-EXECABORT x\r\n", ""] {
            assert_eq!(elements(aborted.as_bytes()).count(), 0);
        }
    }
}
