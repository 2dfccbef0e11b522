//! Decodes RESP2 replies, whether they come from our own machine or from another server.

use redis_machine::parse_i64;

const LINE_BYTES_MAX: usize = 64 << 10;
/// `COMMAND DOCS` nests about half as deep.
const DEPTH_MAX: usize = 32;

/// One reply, or one message of a subscription.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    /// A missing string or array.
    Nil,
    /// A number.
    Integer(i64),
    /// A simple or bulk string.
    Text(Vec<u8>),
    /// An array.
    List(Vec<Reply>),
    /// It may repeat the command's arguments, such as a password.
    Error(String),
}

/// The input is not RESP2.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("it answers in another protocol")]
pub struct MalformedReply;

/// Decodes input that arrives in pieces. It allocates nothing for a length that is only announced.
#[derive(Default)]
pub struct ReplyDecoder {
    /// The arrays that have begun, outermost first, each with its announced length.
    open: Vec<(Vec<Reply>, u64)>,
}

impl ReplyDecoder {
    /// Takes the next reply from the front of `input`. After `None`, call it again with what it left and more input.
    ///
    /// # Errors
    /// The input is not RESP2.
    pub fn decode(&mut self, input: &mut &[u8]) -> Result<Option<Reply>, MalformedReply> {
        loop {
            // A primary sends these while it prepares a snapshot.
            while let [b'\n', rest @ ..] = *input {
                *input = rest;
            }
            let mut rest = *input;
            let Some((kind, text)) = take_line(&mut rest)? else { return Ok(None) };
            let item = match (kind, parse_i64(text)) {
                (b'+', _) => Reply::Text(text.to_vec()),
                (b'-', _) => Reply::Error(String::from_utf8_lossy(text).into_owned()),
                (b':', Some(number)) => Reply::Integer(number),
                (b'$' | b'*', Some(..0)) => Reply::Nil,
                (b'$', Some(len)) => {
                    match rest.split_at_checked(usize::try_from(len).unwrap_or(usize::MAX)) {
                        Some((bytes, [b'\r', b'\n', after @ ..])) => {
                            rest = after;
                            Reply::Text(bytes.to_vec())
                        }
                        None | Some((_, [] | [_])) => return Ok(None),
                        Some(_) => return Err(MalformedReply),
                    }
                }
                (b'*', Some(0)) => Reply::List(Vec::new()),
                (b'*', Some(count)) if self.open.len() < DEPTH_MAX => {
                    self.open.push((Vec::new(), count.unsigned_abs()));
                    *input = rest;
                    continue;
                }
                _ => return Err(MalformedReply),
            };
            *input = rest;
            if let Some(reply) = self.add(item) {
                return Ok(Some(reply));
            }
        }
    }

    /// Returns the reply that `item` completes.
    fn add(&mut self, mut item: Reply) -> Option<Reply> {
        while let Some((items, count)) = self.open.last_mut() {
            items.push(item);
            if (items.len() as u64) < *count {
                return None;
            }
            item = Reply::List(self.open.pop()?.0);
        }
        Some(item)
    }
}

/// A line's first byte, and its text.
fn take_line<'a>(input: &mut &'a [u8]) -> Result<Option<(u8, &'a [u8])>, MalformedReply> {
    let whole = *input;
    match whole.iter().position(|byte| *byte == b'\n').map(|end| whole.split_at(end + 1)) {
        Some(([kind, text @ .., b'\r', b'\n'], rest)) => {
            *input = rest;
            Ok(Some((*kind, text)))
        }
        None if whole.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(MalformedReply),
    }
}

impl Reply {
    /// Takes one reply from the front of input that is complete.
    ///
    /// # Errors
    /// The input does not begin with a whole reply.
    pub fn decode(input: &mut &[u8]) -> Result<Reply, MalformedReply> {
        ReplyDecoder::default().decode(input)?.ok_or(MalformedReply)
    }

    /// Empty unless it is a string.
    pub fn bytes(&self) -> &[u8] {
        if let Reply::Text(bytes) = self { bytes } else { &[] }
    }

    /// The same, with invalid UTF-8 replaced.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.bytes()).into_owned()
    }

    /// Empty unless it is an array.
    pub fn items(&self) -> &[Reply] {
        if let Reply::List(items) = self { items } else { &[] }
    }

    /// An item of an array, or nil.
    pub fn item(&self, index: usize) -> &Reply {
        self.items().get(index).unwrap_or(&Reply::Nil)
    }

    /// `None` unless it is an integer and not negative.
    pub fn count(&self) -> Option<u64> {
        if let Reply::Integer(number) = self { u64::try_from(*number).ok() } else { None }
    }

    /// A value in an array of names and values, or nil.
    pub fn field(&self, name: &str) -> &Reply {
        let pair = self.items().as_chunks::<2>().0.iter().find(|pair| pair[0].bytes() == name.as_bytes());
        pair.map_or(&Reply::Nil, |pair| &pair[1])
    }

    /// Whether the command is disabled, renamed, or not in the server's version.
    pub fn is_unknown_command(&self) -> bool {
        let Reply::Error(error) = self else { return false };
        let error = error.to_ascii_lowercase();
        error.contains("unknown command") || error.contains("unknown subcommand")
    }

    /// If this is an error, why the server refuses `command`, in words that are safe to print.
    pub fn refusal(&self, command: &str) -> Option<String> {
        let Reply::Error(error) = self else { return None };
        Some(if error.starts_with("NOPERM") && error.contains("to access") && !error.contains("channel") {
            "the user may not read every key".to_owned()
        } else if error.starts_with("NOPERM") {
            format!("the user may not run {command}")
        } else if self.is_unknown_command() {
            format!("{command} is disabled, renamed, or not in this version")
        } else {
            format!("{command} is refused with {:?}", redis_machine::excerpt(error.as_bytes()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_the_same_however_the_input_is_split() {
        let input = b"*4\r\n$4\r\na\r\nb\r\n:-2\r\n*0\r\n*1\r\n$-1\r\n\n\n+hash\r\n-ERR no\r\n";
        let (empty, nested) = (Reply::List(Vec::new()), Reply::List(vec![Reply::Nil]));
        let list = Reply::List(vec![Reply::Text("a\r\nb".into()), Reply::Integer(-2), empty, nested]);
        let expected = [list, Reply::Text("hash".into()), Reply::Error("ERR no".into())];
        for piece_len in 1..=input.len() {
            let (mut decoder, mut buffer, mut replies) = (ReplyDecoder::default(), Vec::new(), Vec::new());
            for piece in input.chunks(piece_len) {
                buffer.extend_from_slice(piece);
                let mut rest = &buffer[..];
                replies.extend(std::iter::from_fn(|| decoder.decode(&mut rest).unwrap()));
                buffer = rest.to_vec();
            }
            assert_eq!(replies, expected);
        }
    }

    #[test]
    fn other_input_is_refused_and_an_announced_length_is_only_awaited() {
        let decode = |input: &str| ReplyDecoder::default().decode(&mut input.as_bytes());
        let (deep, long) = ("*1\r\n".repeat(DEPTH_MAX + 1), "+".repeat(LINE_BYTES_MAX));
        for input in ["HTTP/1.1 400\r\n", "$1\r\nabc", ":x\r\n", "+a\n", &deep, &long] {
            assert_eq!(decode(input), Err(MalformedReply));
        }
        for input in ["$9223372036854775807\r\na", "*9223372036854775807\r\n:1\r\n"] {
            assert_eq!(decode(input), Ok(None));
        }
    }
}
