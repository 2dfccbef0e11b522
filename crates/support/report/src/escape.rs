//! Keeps users' text from acting on a terminal or a shell.

use std::fmt;

/// Whether a character moves the cursor, starts an escape sequence or reorders the text around it.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces control characters by their escapes, such as `\n` and `\u{1b}`. Applying it twice changes nothing more.
pub fn controls(text: impl fmt::Display) -> String {
    let mut escaped = String::new();
    for c in text.to_string().chars() {
        if is_control(c) { escaped.extend(c.escape_default()) } else { escaped.push(c) }
    }
    escaped
}

/// Quotes text as one word of a command that is printed to be pasted into a shell.
pub fn shell_word(text: impl fmt::Display) -> String {
    let text = text.to_string();
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-+=.,:/@%".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text;
    }
    if !text.contains(is_control) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // Within plain quotes a control character would still reach the terminal.
    let byte = |byte: u8| match byte {
        b'\\' | b'\'' => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    format!("$'{}'", text.bytes().map(byte).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible() {
        let escaped = controls("a\x1b[31m\n\u{202e}ключ\\");
        assert_eq!(escaped, r"a\u{1b}[31m\n\u{202e}ключ\");
        assert_eq!(controls(&escaped), escaped);
        assert_eq!(controls("\u{61c}\u{200e}\u{200f}"), r"\u{61c}\u{200e}\u{200f}");
    }

    #[test]
    fn a_shell_reads_back_the_word_that_was_quoted() {
        assert_eq!(shell_word("n1=http://a:1,n2=http://b:1"), "n1=http://a:1,n2=http://b:1");
        for (word, quoted) in [
            ("", "''"),
            ("my node;x", "'my node;x'"),
            ("it's $HOME `id` *", r"'it'\''s $HOME `id` *'"),
            ("~", "'~'"),
            ("http://[::1]:2380", "'http://[::1]:2380'"),
            ("a\x1b1\n'\\ é", r"$'a\0331\012\'\\ \303\251'"),
        ] {
            assert_eq!(shell_word(word), quoted);
            // Where bash is installed, it confirms the table. Not every `sh` knows `$'…'`.
            let script = format!("printf '<%s>' {quoted}");
            match std::process::Command::new("bash").env_remove("BASH_ENV").args(["-c", &script]).output() {
                Ok(output) => assert_eq!(String::from_utf8(output.stdout).unwrap(), format!("<{word}>")),
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::NotFound),
            }
        }
    }
}
