//! Compiles Lua 5.1 from the crate `lua-src`, patched so that it does the same on every platform (`c/portable.h`).
//!
//! Two more patches bound its work:
//!
//! - A string's hash covers all its bytes, as in Redis. Stock Lua samples 32, so reading similar strings takes quadratic time.
//! - `..`, `<` and `<=` call the count hook once for each KiB of their strings, so that the budget covers their work.
//!
//! Both are visible to scripts, so logs of version 1 must replay without them. An interpreter turns them on by setting the collector's step
//! multiplier to 0. That field is otherwise unused here, `mlua` sets it without `unsafe`, and a new field would move the memory limit.
//!
//! The other patches call `c/sandbox.h`, so that scripts can use Lua's own tables and library functions without a wrapper.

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

/// A file, a text in it, and what replaces each occurrence of that. There, `$0` stands for the old text.
type Patch = (&'static str, &'static str, &'static str);

const PATCHES: &[Patch] = &[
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

/// The signature of the pattern matcher, and a function that limits its recursion.
const MATCH: &str = "static const char *match (MatchState *ms, const char *s, const char *p) {";
const BOUNDED_MATCH: &str = r#"
static const char *match_here (MatchState *ms, const char *s, const char *p);

static const char *match (MatchState *ms, const char *s, const char *p) {
  if (++ms->depth > MATCH_DEPTH_MAX) luaL_error(ms->L, "pattern too complex");
  s = match_here(ms, s, p);
  ms->depth--;
  return s;
}

static const char *match_here (MatchState *ms, const char *s, const char *p) {"#;

const BOUNDED_REPLACEMENT: &str = r#"
      if (L->nCcalls + 2 * GSUB_C_CALLS > LUAI_MAXCCALLS) luaL_error(L, "gsub is nested too deeply");
      L->nCcalls += GSUB_C_CALLS;
      add_value(&ms, &b, src, e);
      L->nCcalls -= GSUB_C_CALLS;"#;

#[rustfmt::skip]
const SANDBOX_PATCHES: &[Patch] = &[
    ("lstate.h", "LUAI_FUNC lua_State *luaE_newthread", "#include \"sandbox.h\"\n$0"),
    ("lbaselib.c", "#include \"lualib.h\"", "$0\n#include \"lstate.h\""),
    ("lstrlib.c", "#include \"lualib.h\"", "$0\n#include \"lstate.h\""),
    ("ltablib.c", "#include \"lualib.h\"", "$0\n#include \"lstate.h\""),
    ("lstring.c", "for (l1=l; l1>=step;", "l1 = l > BYTEWISE_HASH_MAX && phase_of(L) >= RUNNING ? sandbox_hash_end(str, l, &h) : l; for (; l1>=step;"),

    // Where objects are created, and every place where a script can change one.
    ("lobject.h", "lu_byte tt; lu_byte marked", "$0; lu_byte origin"),
    ("lgc.c", "o->gch.tt = tt;", "$0 o->gch.origin = phase_of(L);"),
    ("lfunc.c", "uv->tt = LUA_TUPVAL;", "$0 uv->origin = phase_of(L);"),
    ("ltable.c", "const TValue *p = luaH_get", "sandbox_check_write(L, t->origin); $0"),
    ("lvm.c", "UpVal *uv = cl->upvals[GETARG_B(i)];", "$0 sandbox_check_write(L, uv->origin);"),
    ("lbaselib.c", "if (luaL_getmetafield(L, 1, \"__metatable\"))", "sandbox_check_write(L, hvalue(L->base)->origin); $0"),
    ("lstrlib.c", "lua_replace(L, lua_upvalueindex(3));", "sandbox_check_write(L, curr_func(L)->c.origin); $0"),

    // Every place where a script chooses a table's key.
    ("lvm.c", "case OP_SETTABLE: {", "$0 if (sandbox_is_address_key(RKB(i))) { Protect(sandbox_report_address_key(L)); ra = RA(i); }"),
    ("lbaselib.c", "lua_rawset(L, 1);", "if (sandbox_is_address_key(L->base + 1)) sandbox_report_address_key(L); $0"),

    // The prices of the string functions.
    ("lstrlib.c", "luaL_pushresult(&b);", "$0 sandbox_charge_result(L);"),
    ("lstrlib.c", "else lua_pushliteral(L, \"\");", "$0 sandbox_charge_result(L);"),
    ("lstrlib.c", "init: /* using goto's to optimize tail recursion */", "$0 sandbox_charge(ms->L, 1);"),
    ("lstrlib.c", "const char *ep = classend(ms, p);", "$0 sandbox_charge(ms->L, (size_t)(ep - p) / BUILT_BYTES_PER_STEP);"),
    ("lstrlib.c", "previous = (s == ms->src_init)", "sandbox_charge_class(ms->L, p, ep); $0"),
    ("lstrlib.c", "singlematch(uchar(*(s+i)), p, ep))", "(sandbox_charge_class(ms->L, p, ep), $0)"),
    ("lstrlib.c", "const char *res = match(ms, s, ep+1);", "sandbox_charge_class(ms->L, p, ep); $0"),
    ("lstrlib.c", "while (++s < ms->src_end) {", "$0 sandbox_charge(ms->L, 1);"),
    ("lstrlib.c", "len = ms->capture[l].len;", "$0 if (len <= (size_t)(ms->src_end - s)) sandbox_charge(ms->L, len / SCANNED_BYTES_PER_STEP);"),
    ("lstrlib.c", "lmemfind (", "$0lua_State *L, "),
    ("lstrlib.c", "lmemfind(", "$0L, "),
    ("lstrlib.c", "init++;   /* 1st char is already checked */", "$0 sandbox_charge(L, 1 + (init - s1 + l2) / SCANNED_BYTES_PER_STEP);"),
    ("lstrlib.c", "return NULL;  /* not found */", "sandbox_charge(L, l1 / SCANNED_BYTES_PER_STEP); $0"),
    ("lstrlib.c", "if (init < 0) init = 0;", "sandbox_charge(L, l2 / SCANNED_BYTES_PER_STEP); $0"),
    ("lstrlib.c", "const char *news = lua_tolstring(ms->L, 3, &l);", "$0 sandbox_charge(ms->L, l);"),
    ("lstrlib.c", "lua_pushlstring(ms->L, ms->capture[i].init, l);", "{ $0 sandbox_charge_result(ms->L); }"),

    // The depth of the C stack.
    ("lstrlib.c", "int level;  /* total", "int depth; $0"),
    ("lstrlib.c", "ms.level = 0;", "$0 ms.depth = 0;"),
    ("lstrlib.c", MATCH, BOUNDED_MATCH),
    ("lstrlib.c", "add_value(&ms, &b, src, e);", BOUNDED_REPLACEMENT),

    // The prices of the table functions. Moving an element is a quarter of a step.
    ("ltablib.c", "luaL_pushresult(&b);", "$0 sandbox_charge_result(L);"),
    ("ltablib.c", "for (i=1; i <= n; i++) {", "$0 sandbox_charge(L, 1);"),
    ("ltablib.c", "while (lua_next(L, 1)) {", "$0 sandbox_charge(L, 1);"),
    ("ltablib.c", "for (; i < last; i++) {", "$0 sandbox_charge(L, 1);"),
    ("ltablib.c", "for (i = e; i > pos; i--) {", "$0 sandbox_charge(L, i % 4 == 0);"),
    ("ltablib.c", "for ( ;pos<e; pos++) {", "$0 sandbox_charge(L, pos % 4 == 0);"),
    ("ltablib.c", "static int sort_comp (lua_State *L, int a, int b) {", "$0 sandbox_charge(L, 1);"),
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
        for (name, old, new) in
            PATCHES.iter().chain(SANDBOX_PATCHES).filter(|(name, ..)| file.ends_with(name))
        {
            assert!(text.contains(old), "{name} no longer contains {old:?}");
            text = text.replace(old, &new.replace("$0", old));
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
