//! Compiles `src/options.c`. Rust has no safe way to set an option of mimalloc.

fn main() {
    let include = std::env::var_os("DEP_MIMALLOC_INCLUDE_DIR").expect("libmimalloc-sys names its headers");
    println!("cargo::rerun-if-changed=src/options.c");
    // Nothing refers to a constructor, so the linker would leave it out.
    cc::Build::new()
        .file("src/options.c")
        .include(include)
        .link_lib_modifier("+whole-archive")
        .compile("options");
}
