//! Parts of documents that are computed: `<!-- ledger: faults -->` … `<!-- end -->`.

use anyhow::Context;

const END: &str = "<!-- end -->";

/// The text with everything between the markers of `owner` computed anew; `part` is given each part's name.
///
/// # Errors
/// A marker has no end, or a part cannot be computed.
pub fn fill_in(
    text: &str,
    owner: &str,
    part: impl Fn(&str) -> anyhow::Result<String>,
) -> anyhow::Result<String> {
    let begin = format!("<!-- {owner}: ");
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once(&begin) {
        let (name, after) = after.split_once(" -->").context("a marker without an end")?;
        let (_, after) = after.split_once(END).context("a part without an end marker")?;
        out += &format!("{before}{begin}{name} -->\n{}\n{END}", part(name)?.trim_end());
        rest = after;
    }
    Ok(out + rest)
}
