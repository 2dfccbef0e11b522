//! The names of nodes and zones.

use nix::sys::utsname::uname;

const NAME_BYTES_MAX: usize = 128;
/// The node that all members share.
const RESERVED_NAME: &str = "althing";

/// The host name, which is a node's default name.
///
/// # Errors
/// It is unknown, or no valid name.
pub fn host_name() -> Result<String, String> {
    let system = uname().map_err(|error| error.to_string());
    let name = system.and_then(|system| parse_name(&system.nodename().to_string_lossy()));
    name.map_err(|why| format!("cannot use the host name: {why}"))
}

/// Checks a node's name.
///
/// # Errors
/// It is malformed or reserved.
pub fn parse_name(text: &str) -> Result<String, String> {
    if text.eq_ignore_ascii_case(RESERVED_NAME) {
        return Err(format!("{text:?} is reserved for the node that all members share"));
    }
    parse_label(text)
}

/// Checks a zone's name.
///
/// # Errors
/// It is malformed.
pub fn parse_label(text: &str) -> Result<String, String> {
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_name_character) {
        return Ok(text.to_owned());
    }
    Err(format!("expected 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores"))
}

/// Whether the name of a node, a zone or a host may have this character.
pub fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '-' | '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_pass_for_a_member_or_break_a_key() {
        assert!(parse_name("app-1.example.com").is_ok());
        for text in ["", "althing", "member:1", "a/b"] {
            assert!(parse_name(text).is_err(), "{text}");
        }
    }
}
