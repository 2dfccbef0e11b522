//! The links and heading anchors of a Markdown page.

use std::collections::BTreeSet;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// What a page refers to, and what others can refer to in it.
#[derive(Default)]
pub struct Page {
    /// The targets of its links and images, except URLs with a scheme.
    pub links: Vec<String>,
    /// The anchors of its headings, as GitHub and mdBook derive them, and those written as `<a id="NAME">`.
    pub anchors: BTreeSet<String>,
}

impl Page {
    /// Reads Markdown.
    pub fn parse(text: &str) -> Page {
        let (mut page, mut heading) = (Page::default(), String::new());
        for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
                    if !dest_url.contains(':') =>
                {
                    page.links.push(dest_url.to_string());
                }
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(text) | Event::Code(text) => heading.push_str(&text),
                Event::End(TagEnd::Heading(_)) => page.add_anchor(&heading),
                Event::InlineHtml(tag) => {
                    let id = tag.strip_prefix("<a id=\"").and_then(|rest| rest.strip_suffix("\">"));
                    page.anchors.extend(id.map(str::to_owned));
                }
                _ => {}
            }
        }
        page
    }

    fn add_anchor(&mut self, heading: &str) {
        let mut base = heading.to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
        let (mut anchor, mut repeats) = (base.clone(), 0);
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{base}-{repeats}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_has_neither_links_nor_headings_and_repeated_headings_are_numbered() {
        let page = Page::parse(
            "# A port's `TLS`\n[a](a.md) ![b](b.png) <http://c> `[d](d)`\n```\n# e\n```\n## F\n## F\n",
        );
        assert_eq!(page.links, ["a.md", "b.png"]);
        assert_eq!(Vec::from_iter(page.anchors), ["a-ports-tls", "f", "f-1"]);
    }

    #[test]
    fn a_row_of_a_table_can_have_an_anchor() {
        let page = Page::parse("| a |\n|---|\n| <a id=\"row\"></a>`b` |\n");
        assert_eq!(Vec::from_iter(page.anchors), ["row"]);
    }
}
