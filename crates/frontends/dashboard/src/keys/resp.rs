//! Decodes the RESP2 replies that the Redis machine gives to our own reads.

use bytes::Bytes;

#[derive(Debug, PartialEq)]
pub(super) enum Reply {
    /// A simple or bulk string.
    Text(Bytes),
    Integer(i64),
    Array(Vec<Reply>),
    /// Nil, or an error.
    Nothing,
}

impl Reply {
    /// Takes one reply from the front of `input`.
    pub(super) fn decode(input: &mut Bytes) -> Option<Reply> {
        let line_len = input.windows(2).position(|pair| pair == b"\r\n")?;
        let line = input.split_to(line_len + 2);
        let (kind, rest) = line[..line_len].split_first()?;
        let number = redis_machine::parse_i64(rest);
        Some(match (kind, number.and_then(|number| usize::try_from(number).ok())) {
            (b'+', _) => Reply::Text(line.slice_ref(rest)),
            (b':', _) => Reply::Integer(number?),
            (b'$', Some(len)) if len + 2 <= input.len() => Reply::Text(input.split_to(len + 2).slice(..len)),
            (b'*', Some(len)) => Reply::Array((0..len).map(|_| Reply::decode(input)).collect::<Option<_>>()?),
            _ => Reply::Nothing,
        })
    }

    /// Empty unless it is a string.
    pub(super) fn text(&self) -> &[u8] {
        if let Reply::Text(text) = self { text } else { b"" }
    }

    /// `None` unless it is an integer and not negative.
    pub(super) fn count(&self) -> Option<usize> {
        if let Reply::Integer(number) = self { usize::try_from(*number).ok() } else { None }
    }

    /// Empty unless it is an array.
    pub(super) fn items(&self) -> &[Reply] {
        if let Reply::Array(items) = self { items } else { &[] }
    }

    /// An item of an array, or nothing.
    pub(super) fn item(&self, index: usize) -> &Reply {
        self.items().get(index).unwrap_or(&Reply::Nothing)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bulk_string_may_hold_line_ends() {
        let mut input = Bytes::from_static(b"*3\r\n$4\r\na\r\nb\r\n:-2\r\n*1\r\n$-1\r\n+hash\r\n");
        let nested = Reply::Array(vec![Reply::Nothing]);
        let expected = Reply::Array(vec![Reply::Text("a\r\nb".into()), Reply::Integer(-2), nested]);
        assert_eq!(Reply::decode(&mut input), Some(expected));
        assert_eq!(Reply::decode(&mut input), Some(Reply::Text("hash".into())));
        assert_eq!(Reply::decode(&mut input), None);
    }
}
