//! Compiles Lua 5.1 from the crate `lua-src`, patched so that it does the same on every platform (`c/portable.h`).
//!
//! Two more patches bound its work:
//!
//! - A string's hash covers all its bytes, as in Redis. Stock Lua samples 32, so reading similar strings takes quadratic time.
//! - `..`, `<` and `<=` call the count hook once for each KiB of their strings, so that the budget covers their work.
//!
//! Both are visible to scripts, so logs of version 1 must replay without them. An interpreter turns them on by setting the collector's step
//! multiplier to 0. That field is otherwise unused here, `mlua` sets it without `unsafe`, and a new field would move the memory limit.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const METERING: &str = "
static void meter (lua_State *L, size_t bytes) {
  if (G(L)->gcstepmul == 0)
    for (; bytes >= 1024; bytes -= 1024) luaD_callhook(L, LUA_HOOKCOUNT, -1);
}

/* The hook can move the stack, so it comes last. */
static int metered_compare (lua_State *L, const TString *a, const TString *b) {
  int order = l_strcmp(a, b);
  meter(L, a->tsv.len < b->tsv.len ? a->tsv.len : b->tsv.len);
  return order;
}

int luaV_lessthan (";

/// A file, a text in it, and what replaces that.
const PATCHES: &[(&str, &str, &str)] = &[
    ("lstring.c", "(l>>5)+1", "l < 32 || G(L)->gcstepmul == 0 ? 1 : (l>>5)+1"),
    ("lvm.c", "return l_strcmp(", "return metered_compare(L, "),
    ("lvm.c", "int luaV_lessthan (", METERING),
    ("lvm.c", "c-b+1, c);", "c-b+1, c); if (ttisstring(L->base+b)) meter(L, tsvalue(L->base+b)->len);"),
    ("luaconf.h", "/*\n** Local configuration.", "#include \"portable.h\"\n/*"),
    ("lcode.c", "constfolding (OpCode", "constfolding (lua_State *L, OpCode"),
    ("lcode.c", "constfolding(op", "constfolding(fs->L, op"),
    ("lobject.c", "sprintf(buff, \"%p\",", "portable_print_pointer(buff,"),
    (
        "lstrlib.c",
        "form, (int)luaL_checknumber(L, arg)",
        "portable_pad_with_spaces(form), portable_int32(luaL_checknumber(L, arg))",
    ),
    ("lstrlib.c", "(LUA_INTFRM_T)luaL_checknumber(L, arg)", "portable_int64(luaL_checknumber(L, arg))"),
    (
        "lstrlib.c",
        "(unsigned LUA_INTFRM_T)luaL_checknumber(L, arg)",
        "portable_uint64(luaL_checknumber(L, arg))",
    ),
    ("lstrlib.c", "sprintf(buff, form, (double)", "portable_print_number(buff, form, "),
    ("lstrlib.c", "sprintf(buff, form, s)", "sprintf(buff, portable_pad_with_spaces(form), s)"),
];

/// What compilers would otherwise decide by themselves.
const FLAGS: [&str; 4] = [
    // A fused multiply and subtract in `%` would round once instead of twice.
    "-ffp-contract=off",
    "-fsigned-char",
    "-fwrapv",
    // From C23 on, glibc's `strtoul` reads the prefix `0b`.
    "-std=gnu11",
];

fn main() -> Result {
    if let Some(directory) = env::args_os().nth(1) {
        return lua_src::Build::new().out_dir(directory).try_build(lua_src::Lua51).map(drop);
    }
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=c");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let source = find_source(&out.join("preprocessed"))?;
    let patched = out.join("patched");
    fs::create_dir_all(&patched)?;
    for file in [files_in(&source, "c")?, files_in(&source, "h")?].concat() {
        let mut text = fs::read_to_string(&file)?;
        for (name, old, new) in PATCHES.iter().filter(|(name, ..)| file.ends_with(name)) {
            assert!(text.contains(old), "{name} no longer contains {old:?}");
            text = text.replace(old, new);
        }
        fs::write(patched.join(file.strip_prefix(&source)?), text)?;
    }
    let mut build = cc::Build::new();
    for directory in [patched.as_path(), Path::new("c")] {
        build.include(directory).files(files_in(directory, "c")?);
    }
    // `mlua` comes after this crate on the linker's command line, so the linker cannot tell which objects it needs.
    build.link_lib_modifier("+whole-archive");
    Ok(build.flags(FLAGS).define("LUA_USE_POSIX", None).warnings(false).try_compile("lua")?)
}

/// `lua-src` does not export the path of its files. So it runs the preprocessor on them, whose output starts with that path.
fn find_source(scratch: &Path) -> Result<PathBuf> {
    if scratch.exists() {
        fs::remove_dir_all(scratch)?;
    }
    // The exit status does not matter: an archiver may refuse these "objects".
    let child = Command::new(env::current_exe()?).arg(scratch).env("CFLAGS", "-E").output()?;
    let outputs = files_in(&scratch.join("lib"), "o").unwrap_or_default();
    let failure = || format!("cannot preprocess Lua: {}", String::from_utf8_lossy(&child.stderr));
    let text = fs::read_to_string(outputs.first().ok_or_else(failure)?)?;
    Ok(text.split('"').nth(1).and_then(|file| Path::new(file).parent()).ok_or_else(failure)?.to_owned())
}

fn files_in(directory: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut files = fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|it| it == extension));
    files.sort();
    Ok(files)
}
