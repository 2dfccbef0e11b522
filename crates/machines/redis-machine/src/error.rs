//! Error replies, in Redis' words: clients choose their exception by the text.

use std::borrow::Cow;

/// An error reply: a code such as `ERR`, a space and a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub Cow<'static, str>);

/// What a command returns. Its reply is in the output, unless it failed.
pub type Result<T = ()> = std::result::Result<T, Error>;

impl Error {
    /// The arguments do not fit the command's grammar.
    pub const SYNTAX: Error = Error::fixed("ERR syntax error");
    /// The command concerns all slots, and some are moving.
    pub const RESHARDING: Error =
        Error::fixed("TRYAGAIN this command is not possible while the keyspace is being resharded");
    pub(crate) const WRONG_TYPE: Error =
        Error::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(crate) const NOT_INTEGER: Error = Error::fixed("ERR value is not an integer or out of range");
    pub(crate) const NOT_FLOAT: Error = Error::fixed("ERR value is not a valid float");
    pub(crate) const NOT_POSITIVE: Error = Error::fixed("ERR value is out of range, must be positive");
    pub(crate) const OUT_OF_RANGE: Error = Error::fixed("ERR value is out of range");
    pub(crate) const OVERFLOW: Error = Error::fixed("ERR increment or decrement would overflow");
    pub(crate) const NOT_FINITE: Error = Error::fixed("ERR increment would produce NaN or Infinity");
    pub(crate) const NO_SUCH_KEY: Error = Error::fixed("ERR no such key");
    pub(crate) const STRING_TOO_LONG: Error =
        Error::fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    pub(crate) const OVER_QUOTA: Error =
        Error::fixed("OOM command not allowed when used memory > the keyspace's quota.");
    pub(crate) const OUT_OF_MEMORY: Error =
        Error::fixed("OOM command not allowed when used memory > 'maxmemory'.");
    pub(crate) const KEY_DENIED: Error =
        Error::fixed("NOPERM this user has no permissions to access one of the keys used as arguments");
    pub(crate) const CHANNEL_DENIED: Error =
        Error::fixed("NOPERM this user has no permissions to access one of the channels used as arguments");
    pub(crate) const REPLY_TOO_LONG: Error = Error::fixed("ERR the reply exceeds the size limit");

    /// An error whose text includes its code.
    pub const fn fixed(text: &'static str) -> Error {
        Error(Cow::Borrowed(text))
    }

    /// An error with the code `ERR`.
    pub fn new(message: impl std::fmt::Display) -> Error {
        Error::with_code("ERR", message)
    }

    /// An error with another code.
    pub fn with_code(code: &str, message: impl std::fmt::Display) -> Error {
        Error(format!("{code} {message}").into())
    }

    /// The command has too few or too many arguments.
    pub fn arity(command: &str) -> Error {
        Error::new(format_args!("wrong number of arguments for '{command}' command"))
    }
}

/// A client's bytes for use in an error message, cut to a readable length.
pub fn excerpt(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&bytes[..bytes.len().min(128)])
}
