//! `HELLO`, and the names that clients give their connections.

use redis_machine::args::Options;

use redis_machine::{Error, Output, Result, parse_i64};

/// The refusal of a `HELLO` that leaves its connection without a user.
pub(crate) const NOT_LOGGED_IN: Error = Error::fixed(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
);

/// What a `HELLO` asks for.
pub(crate) struct Hello<'a> {
    pub(crate) is_resp3: bool,
    /// A user's name and password.
    pub(crate) credentials: Option<(&'a [u8], &'a [u8])>,
    pub(crate) name: Option<String>,
}

impl<'a> Hello<'a> {
    /// `is_resp3` is the connection's protocol so far.
    pub(crate) fn parse(args: &'a [&'a [u8]], is_resp3: bool) -> Result<Hello<'a>> {
        let is_resp3 = match args.get(1).map(|version| parse_i64(version)) {
            None => is_resp3,
            Some(Some(version @ (2 | 3))) => version == 3,
            Some(Some(_)) => return Err(Error::fixed("NOPROTO unsupported protocol version")),
            Some(None) => return Err(Error::new("Protocol version is not an integer or out of range")),
        };
        let mut hello = Hello { is_resp3, credentials: None, name: None };
        let mut options = Options(args.get(2..).unwrap_or_default());
        while let Some(word) = options.keyword() {
            match word.as_str() {
                "auth" => hello.credentials = Some((options.bytes()?, options.bytes()?)),
                "setname" => hello.name = Some(label(options.bytes()?, "Client names")?),
                other => return Err(Error::new(format_args!("Syntax error in HELLO option '{other}'"))),
            }
        }
        Ok(hello)
    }
}

/// Writes the reply to `HELLO`, in the protocol that `out` has been switched to.
pub(crate) fn describe_server(out: &mut Output, redis_version: &str, client_id: u64, mode: &str, role: &str) {
    let version = 2 + usize::from(out.is_resp3);
    out.map(7);
    out.field("server").text("redis");
    out.field("version").text(redis_version);
    out.field("proto").count(version);
    out.field("id").count(client_id as usize);
    out.field("mode").text(mode);
    out.field("role").text(role);
    out.field("modules").array(0);
}

/// Text that can stand in a line of `CLIENT LIST`.
pub(crate) fn label(text: &[u8], what: &str) -> Result<String> {
    if text.len() > 1024 || !text.iter().all(u8::is_ascii_graphic) {
        return Err(Error::new(format_args!(
            "{what} cannot contain spaces, newlines or special characters."
        )));
    }
    Ok(String::from_utf8_lossy(text).into_owned())
}
