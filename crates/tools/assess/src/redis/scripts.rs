//! Finds what Lua code calls, and asks the server's own interpreter whether it exists. The code itself is only loaded, and never run.

use std::collections::BTreeSet;

use report::failure::Failure;

use self::Token::{Sign, Text, Word};
use super::commands::{self, Calls};
use super::node::Node;
use crate::assessment::{Assessment, Finding, excerpt};
use crate::rehearsal::Rehearsal;

/// Redis' libraries. A call of any of their members is looked up.
const LIBRARIES: [&str; 11] =
    ["redis", "server", "string", "table", "math", "coroutine", "os", "bit", "cjson", "cmsgpack", "struct"];
/// The global functions of Lua 5.1 that a sandbox may leave out. Other names could be the script's own.
const GLOBALS: [&str; 7] =
    ["load", "loadstring", "getfenv", "setfenv", "newproxy", "gcinfo", "collectgarbage"];
/// Only the top level of a library has it.
const REGISTER_FUNCTION: &str = "register_function";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a str),
    Text(&'a str),
    Sign(char),
}

pub(super) async fn examine(
    node: &mut Node,
    calls: &Calls,
    assessment: &mut Assessment,
) -> Result<(), Failure> {
    if calls.keys().any(|name| name.starts_with("eval")) {
        assessment.not_seen("the code of scripts, which Redis does not list; --watch shows only those that clients send meanwhile");
    }
    match node.libraries().await? {
        Ok(libraries) => libraries.iter().for_each(|(name, code)| check(name, code, true, assessment)),
        Err(why) => assessment.not_seen(format_args!("function libraries: {why}")),
    }
    Ok(())
}

/// `origin` names the library or the command that has the code.
pub(super) fn check(origin: &str, code: &[u8], is_library: bool, assessment: &mut Assessment) {
    let mut block =
        |name: &str, detail| assessment.block(Finding::new("script", excerpt(name), detail).at(origin));
    // A script that does not compile may have failed in Redis too. A library has been loaded there.
    if is_library && Rehearsal::new().run(&[b"function", b"load", code]).is_err() {
        block(origin, "Althing cannot load this library");
    }
    let (code, mut rehearsal) = (String::from_utf8_lossy(code), Rehearsal::new());
    let mut fails = |probe: String| rehearsal.run(&[b"eval", probe.as_bytes(), b"0"]).is_err();
    let tokens = tokens(&code);
    for function in called_functions(&tokens) {
        if fails(format!("assert({function})")) {
            block(&function, "Althing's Lua does not have it");
        }
    }
    for window in tokens.windows(5) {
        match *window {
            [Word("redis" | "server"), Sign('.'), Word("call" | "pcall"), Sign('('), Text(name)]
                if !commands::exists(&name.to_ascii_lowercase()) && is_command_name(name) =>
            {
                block(&commands::title(name), "the code calls this command, which Althing does not have");
            }
            [Word("set_repl"), Sign('('), Word("redis" | "server"), Sign('.'), Word(flag)]
                if fails(format!("redis.set_repl(redis.{flag})")) =>
            {
                block(&format!("redis.set_repl({flag})"), "every write is replicated");
            }
            _ => {}
        }
    }
}

/// Not the start of a name that the script completes, nor anything else that could be a value.
fn is_command_name(text: &str) -> bool {
    text.len() > 2 && text.bytes().all(|byte| byte.is_ascii_alphabetic() || b"._-".contains(&byte))
}

/// Such as `getfenv` and `table.foreach`, unless the code defines that name itself.
fn called_functions(tokens: &[Token<'_>]) -> BTreeSet<String> {
    let is_own = |name| {
        tokens.windows(2).any(|it| matches!(*it, [Word("local" | "function"), Word(own)] if own == name))
    };
    let mut called = BTreeSet::new();
    for at in 0..tokens.len() {
        match tokens[at..] {
            _ if at > 0 && matches!(tokens[at - 1], Sign('.' | ':')) => {}
            [Word(name), Sign('('), ..] if GLOBALS.contains(&name) && !is_own(name) => {
                called.insert(name.to_owned());
            }
            [Word(library), Sign('.'), Word(member), Sign('('), ..]
                if LIBRARIES.contains(&library) && member != REGISTER_FUNCTION && !is_own(library) =>
            {
                called.insert(format!("{library}.{member}"));
            }
            _ => {}
        }
    }
    called
}

/// Without comments. The operator `..` is one sign, `&`, so that it does not look like a member's dot.
fn tokens(code: &str) -> Vec<Token<'_>> {
    let (mut rest, mut tokens) = (code.trim_start(), Vec::new());
    while let Some(first) = rest.chars().next() {
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let (token, after) = if let Some(comment) = rest.strip_prefix("--") {
            (None, long_text(comment).or(comment.split_once('\n')).map_or("", |(_, after)| after))
        } else if let Some((text, after)) = long_text(rest).or_else(|| quoted_text(rest)) {
            (Some(Text(text)), after)
        } else if let Some(after) = rest.strip_prefix("..") {
            (Some(Sign('&')), after)
        } else if is_word(first) {
            let (word, after) = rest.split_at(rest.find(|c| !is_word(c)).unwrap_or(rest.len()));
            (Some(Word(word)), after)
        } else {
            (Some(Sign(first)), &rest[first.len_utf8()..])
        };
        tokens.extend(token);
        rest = after.trim_start();
    }
    tokens
}

/// Splits off `[[…]]` or `[=[…]=]`.
fn long_text(code: &str) -> Option<(&str, &str)> {
    let after_bracket = code.strip_prefix('[')?;
    let after_level = after_bracket.trim_start_matches('=');
    let level = &after_bracket[..after_bracket.len() - after_level.len()];
    let text = after_level.strip_prefix('[')?;
    Some(text.split_once(&format!("]{level}]")).unwrap_or((text, "")))
}

fn quoted_text(code: &str) -> Option<(&str, &str)> {
    let quote = code.chars().next().filter(|first| matches!(first, '"' | '\''))?;
    let (text, mut is_escaped) = (&code[1..], false);
    let is_end = |c: char| {
        !std::mem::replace(&mut is_escaped, false) && {
            is_escaped = c == '\\';
            c == quote
        }
    };
    Some(text.split_once(is_end).unwrap_or((text, "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_interpreter_lacks_is_named() {
        for (code, expected) in [
            ("return redis.call('GET', KEYS[1]) .. string.rep('a', 2) .. cjson.encode({}) .. os.clock()", ""),
            (
                "return 'x' .. getfenv(1), table.foreach({}, print), cjson.new()",
                "cjson.new, getfenv, table.foreach",
            ),
            ("server.pcall(\"JSON.GET\", KEYS[1])", "JSON.GET"),
            ("redis.set_repl(redis.REPL_ALL) redis.set_repl(redis.REPL_NONE)", "redis.set_repl(REPL_NONE)"),
            ("local function load() end load() job.load() job:load()", ""),
            ("-- load()\n--[==[\ngetfenv() ]==] return 'it\\'s load()', [[setfenv()]]", ""),
        ] {
            let mut assessment = Assessment::empty();
            check("EVAL", code.as_bytes(), false, &mut assessment);
            assert_eq!(assessment.names(), format!("{expected}; "), "{code}");
        }
    }

    #[test]
    fn a_library_must_load() {
        for (engine, expected) in [("lua", "; "), ("js", "jobs; ")] {
            let code = format!("#!{engine} name=jobs\nredis.register_function('f', function() return 1 end)");
            let mut assessment = Assessment::empty();
            check("jobs", code.as_bytes(), true, &mut assessment);
            assert_eq!(assessment.names(), expected);
        }
    }
}
