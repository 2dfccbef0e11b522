//! `FUNCTION` and `FCALL`: libraries of named Lua functions.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::program::Program;
use super::script::{FLAGS, invoke, kill, split_shebang};
use super::server::accept_flush_mode;
use crate::args::{Keyword, Options, is};
use crate::context::Context;
use crate::error::{Error, Result, excerpt};
use crate::glob::Glob;
use crate::limits::{COMMAND_BYTES_MAX, TRANSACTION_GROWTH_MAX};
use crate::lua::{Entry, Source, sha1_hex};
use crate::number::parse_i64;
use crate::output::Output;
use crate::rdb;
use crate::spec::flag::{ADMIN, ALL_SHARDS, GROWS, NO_SCRIPT, READ};
use crate::spec::{Keys, Spec};
use crate::state::{Function, Libraries, Library};
use crate::view::View;

const MANAGES: u16 = NO_SCRIPT | ALL_SHARDS | ADMIN;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::logged("fcall", -3, Keys::Counted(2), NO_SCRIPT, |cx, args, out| fcall(cx, args, out, false)),
    Spec::logged("fcall_ro", -3, Keys::Counted(2), NO_SCRIPT | READ, |cx, args, out| {
        fcall(cx, args, out, true)
    }),
    Spec::subcommands("function"),
    Spec::write("function|load", -3, Keys::None, MANAGES | GROWS, load),
    Spec::write("function|restore", -3, Keys::None, MANAGES | GROWS, restore),
    Spec::write("function|delete", 3, Keys::None, MANAGES, delete),
    Spec::write("function|flush", -2, Keys::None, MANAGES, flush),
    Spec::query("function|list", -2, NO_SCRIPT, list),
    Spec::query("function|dump", 2, NO_SCRIPT, dump),
    Spec::query("function|stats", 2, NO_SCRIPT, stats),
    Spec::query("function|kill", 2, NO_SCRIPT, kill),
    Spec::front_end("function|help", 2, 0),
];

fn too_many_arguments(subcommand: &str) -> Error {
    Error::new(format_args!(
        "unknown subcommand or wrong number of arguments for '{subcommand}'. Try FUNCTION HELP."
    ))
}

pub(super) fn find<'a>(libraries: &'a Libraries, name: &[u8]) -> Option<(&'a Library, &'a Function)> {
    libraries.values().find_map(|library| {
        Some((library, library.functions.iter().find(|function| is(name, &function.name))?))
    })
}

fn fcall(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output, is_read_only: bool) -> Result {
    let libraries = cx.state.libraries().clone();
    let (library, function) = find(&libraries, args[1]).ok_or(Error::fixed("ERR Function not found"))?;
    parse_i64(args[2]).ok_or(Error::fixed("ERR Bad number of keys provided"))?;
    let source = Source { sha: &library.sha, text: split_shebang(&library.code).1, is_library: true };
    invoke(
        cx,
        Program {
            source,
            entry: Entry::Function(&function.name),
            flags: Some(&function.flags),
            is_read_only,
        },
        args,
        out,
    )
}

fn check_name(name: &str) -> Result {
    if !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        return Ok(());
    }
    Err(Error::new(
        "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
    ))
}

/// The name in `lua name=NAME`.
fn library_name(shebang: &str) -> Result<String> {
    let (engine, options) = shebang.split_once(' ').unwrap_or((shebang, ""));
    let mut name = None;
    for option in options.split_ascii_whitespace() {
        let value = option
            .strip_prefix("name=")
            .ok_or_else(|| Error::new(format_args!("Invalid metadata value given: {option}")))?;
        if name.replace(value.trim_matches(['"', '\''])).is_some() {
            return Err(Error::new("Invalid metadata value, name argument was given multiple times"));
        }
    }
    let name = name.ok_or(Error::fixed("ERR Library name was not given"))?;
    check_name(name)?;
    if !engine.eq_ignore_ascii_case("lua") {
        return Err(Error::new(format_args!("Engine '{engine}' not found")));
    }
    Ok(name.to_owned())
}

/// Compiles a library and adds it to `libraries`. Returns its name.
fn add(cx: &mut Context<'_>, libraries: &mut Libraries, code: &[u8], replaces: bool) -> Result<String> {
    // A compressed payload can hold more than a command.
    if code.len() > COMMAND_BYTES_MAX {
        return Err(Error::new(format_args!("a library exceeds {} MiB", COMMAND_BYTES_MAX >> 20)));
    }
    let (shebang, text) = split_shebang(code);
    let name = library_name(&shebang.ok_or(Error::fixed("ERR Missing library metadata"))?)?;
    if libraries.remove(&name).is_some() && !replaces {
        return Err(Error::new(format_args!("Library '{name}' already exists")));
    }
    let sha = sha1_hex(code);
    let functions = cx.engine.register(Source { sha: &sha, text, is_library: true })?;
    if functions.is_empty() {
        return Err(Error::new("No functions registered"));
    }
    let mut names = BTreeSet::new();
    for function in &functions {
        check_name(&function.name)?;
        if function.flags.iter().any(|flag| !FLAGS.contains(&flag.as_str())) {
            return Err(Error::new("unknown flag given"));
        }
        if !names.insert(function.name.to_ascii_lowercase()) {
            return Err(Error::new("Function already exists in the library"));
        }
    }
    if let Some(taken) = functions.iter().find(|function| find(libraries, function.name.as_bytes()).is_some())
    {
        return Err(Error::new(format_args!("Function {} already exists", taken.name)));
    }
    libraries.insert(
        name.clone(),
        Library { name: name.clone(), code: Bytes::copy_from_slice(code), sha, functions },
    );
    Ok(name)
}

fn load(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (options, code) = (&args[2..args.len() - 1], args[args.len() - 1]);
    if let Some(option) = options.iter().find(|option| !is(option, "replace")) {
        return Err(Error::new(format_args!("Unknown option given: {}", excerpt(option))));
    }
    let mut libraries = Libraries::clone(cx.state.libraries());
    out.text(&add(cx, &mut libraries, code, !options.is_empty())?);
    cx.state.set_libraries(libraries);
    Ok(())
}

fn restore(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    if args.len() > 4 {
        return Err(too_many_arguments("restore"));
    }
    let policy = Keyword::new(args.get(3).copied().unwrap_or(b"append"));
    let mut libraries = match policy.as_str() {
        "flush" => Libraries::new(),
        "append" | "replace" => Libraries::clone(cx.state.libraries()),
        _ => {
            return Err(Error::new(
                "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
    };
    let body =
        rdb::open_payload(args[2]).ok_or(Error::fixed("ERR DUMP payload version or checksum are wrong"))?;
    let mut added_bytes = 0;
    for code in rdb::restore_libraries(body).map_err(Error::new)? {
        // Redis quotes the name in FUNCTION LOAD's error, and not in this one.
        let name = add(cx, &mut libraries, &code, policy.as_str() == "replace").map_err(|error| {
            if error.0.starts_with("ERR Library '") { Error(error.0.replace('\'', "").into()) } else { error }
        })?;
        added_bytes += libraries[&name].size();
        if added_bytes > TRANSACTION_GROWTH_MAX {
            return Err(Error::fixed("OOM the libraries take more memory than one command may add"));
        }
    }
    cx.state.set_libraries(libraries);
    out.ok();
    Ok(())
}

fn delete(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let mut libraries = Libraries::clone(cx.state.libraries());
    libraries.remove(&*String::from_utf8_lossy(args[2])).ok_or(Error::fixed("ERR Library not found"))?;
    cx.state.set_libraries(libraries);
    out.ok();
    Ok(())
}

fn flush(cx: &mut Context<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    if args.len() > 3 {
        return Err(too_many_arguments("flush"));
    }
    accept_flush_mode(&args[2..])
        .map_err(|_| Error::new("FUNCTION FLUSH only supports SYNC|ASYNC option"))?;
    cx.state.set_libraries(Libraries::new());
    out.ok();
    Ok(())
}

fn list(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let (mut with_code, mut pattern, mut options) = (false, None, Options(&args[2..]));
    while let Ok(word) = options.bytes() {
        match Keyword::new(word).as_str() {
            "withcode" if !with_code => with_code = true,
            "libraryname" if pattern.is_none() => {
                pattern =
                    Some(options.bytes().map_err(|_| Error::new("library name argument was not given"))?)
            }
            _ => return Err(Error::new(format_args!("Unknown argument {}", excerpt(word)))),
        }
    }
    let pattern = Glob::new(pattern.unwrap_or(b"*"))?;
    let is_listed = |library: &&Library| pattern.matches(library.name.as_bytes());
    let libraries: Vec<_> = view.state.libraries().values().filter(is_listed).collect();
    out.array(libraries.len());
    for library in libraries {
        out.map(3 + usize::from(with_code));
        out.field("library_name").text(&library.name);
        out.field("engine").text("LUA");
        out.field("functions").array(library.functions.len());
        for function in &library.functions {
            out.map(3);
            out.field("name").text(&function.name);
            out.field("description").optional(function.description.as_deref());
            out.field("flags").set(function.flags.len());
            function.flags.iter().for_each(|flag| out.status(flag));
        }
        if with_code {
            out.field("library_code").bulk(&library.code);
        }
    }
    Ok(())
}

fn dump(view: View<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    out.bulk(&rdb::dump_libraries(view.state.libraries().values().map(|library| &*library.code)));
    Ok(())
}

fn write_running(view: View<'_>, out: &mut Output) {
    let mut call = Vec::new();
    if let Some(hold) = view.state.hold.as_ref().filter(|hold| hold.family() == "FUNCTION") {
        hold.batch.commands.cursor().read(&mut call);
    }
    let Some(name) = call.get(1) else { return out.null() };
    // Its keys and arguments may be another user's.
    let shown = if view.caller.rights.is_some() { 2 } else { call.len() };
    out.map(3);
    out.field("name").bulk(name);
    out.field("command").bulks(call[..shown].iter().copied());
    out.field("duration_ms").integer(view.now_ms - view.state.now_ms);
}

pub(crate) fn stats(view: View<'_>, _: &[&[u8]], out: &mut Output) -> Result {
    let libraries = view.state.libraries();
    out.map(2);
    write_running(view, out.field("running_script"));
    out.field("engines").map(1);
    out.field("LUA").map(2);
    out.field("libraries_count").count(libraries.len());
    out.field("functions_count").count(libraries.values().map(|library| library.functions.len()).sum());
    Ok(())
}
