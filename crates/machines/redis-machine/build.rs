//! Compiles Lua 5.1 from the crate `lua-src`, with two patches.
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
const PATCHES: [(&str, &str, &str); 4] = [
    ("lstring.c", "(l>>5)+1", "l < 32 || G(L)->gcstepmul == 0 ? 1 : (l>>5)+1"),
    ("lvm.c", "return l_strcmp(", "return metered_compare(L, "),
    ("lvm.c", "int luaV_lessthan (", METERING),
    ("lvm.c", "c-b+1, c);", "c-b+1, c); if (ttisstring(L->base+b)) meter(L, tsvalue(L->base+b)->len);"),
];

fn main() -> Result {
    if let Some(directory) = env::args_os().nth(1) {
        return lua_src::Build::new().out_dir(directory).try_build(lua_src::Lua51).map(drop);
    }
    println!("cargo::rerun-if-changed=build.rs");
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    let source = find_source(&out.join("preprocessed"))?;
    let mut build = cc::Build::new();
    for file in files_in(&source, "c")? {
        let mut text = fs::read_to_string(&file)?;
        for (name, old, new) in PATCHES.iter().filter(|(name, ..)| file.ends_with(name)) {
            assert!(text.contains(old), "{name} no longer contains {old:?}");
            text = text.replace(old, new);
        }
        let patched = out.join(file.strip_prefix(&source)?);
        fs::write(&patched, text)?;
        build.file(patched);
    }
    // `mlua` comes after this crate on the linker's command line, so the linker cannot tell which objects it needs.
    build.link_lib_modifier("+whole-archive");
    Ok(build.include(source).define("LUA_USE_POSIX", None).warnings(false).try_compile("lua")?)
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
