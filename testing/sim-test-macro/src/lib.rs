//! The attribute `#[sim_test::test]`. The crate `sim-test` exports and describes it.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Runs a test in a fresh process, on simulated time and a private network. The function may be `async`, and returns nothing.
///
/// | option | effect |
/// |---|---|
/// | `multi_thread` | An `async` test gets a runtime with two workers, instead of the test's thread alone |
/// | `real` | The test runs on the host's clock, threads and sockets, for what the simulation lacks |
#[proc_macro_attribute]
pub fn test(options: TokenStream, function: TokenStream) -> TokenStream {
    expand(options, function).unwrap_or_else(|problem| code(&format!("compile_error!({problem:?});")))
}

/// Turns `ATTRIBUTES FUNCTION` into `#[test] ATTRIBUTES fn NAME() { FUNCTION sim_test::run(…) }`.
fn expand(options: TokenStream, function: TokenStream) -> Result<TokenStream, String> {
    let (mut is_multi_thread, mut is_real) = (false, false);
    for option in options {
        match option.to_string().as_str() {
            "multi_thread" => is_multi_thread = true,
            "real" => is_real = true,
            "," => {}
            other => return Err(format!("unknown option `{other}`: use `multi_thread` or `real`")),
        }
    }

    let tokens: Vec<TokenTree> = function.into_iter().collect();
    let start = tokens.iter().position(|token| is_word(token, "async") || is_word(token, "fn"));
    let (attributes, function) = tokens.split_at(start.ok_or("a test must be a function")?);
    let (name, call) = match function {
        [first, _, name, ..] if is_word(first, "async") => {
            (name, format!("::sim_test::block_on({is_multi_thread}, ::std::boxed::Box::pin({name}()))"))
        }
        _ if is_multi_thread => return Err("only an `async` test can be `multi_thread`".to_owned()),
        [_, name, ..] => (name, format!("{name}()")),
        _ => return Err("a test must have a name".to_owned()),
    };

    let mut body: TokenStream = function.iter().cloned().collect();
    body.extend(code(&format!("::sim_test::run(module_path!(), \"{name}\", {is_real}, || {call});")));
    let mut test = code("#[::core::prelude::v1::test]");
    test.extend(attributes.iter().cloned());
    test.extend(code(&format!("fn {name}()")));
    test.extend([TokenTree::from(Group::new(Delimiter::Brace, body))]);
    Ok(test)
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(ident) if ident.to_string() == word)
}

fn code(source: &str) -> TokenStream {
    source.parse().expect("the generated code is Rust")
}
