//! nginx's inheritance: a block takes a directive from the blocks around it only if it has none of that name.

use crate::directives::is_guard;
use crate::syntax::Directive;

/// The blocks around a place, from the outermost.
#[derive(Clone, Default)]
pub(crate) struct Scope<'a>(Vec<&'a [Directive]>);

pub(crate) fn named<'a>(block: &'a [Directive], name: &str) -> impl Iterator<Item = &'a Directive> {
    block.iter().filter(move |directive| directive.is_usable && directive.name == name)
}

impl<'a> Scope<'a> {
    pub(crate) fn enter(&self, block: &'a [Directive]) -> Scope<'a> {
        Scope(self.0.iter().copied().chain([block]).collect())
    }

    /// The directives of these names in the nearest block that has one.
    pub(crate) fn all_of(&self, names: &[&str]) -> Vec<&'a Directive> {
        let is_wanted =
            |directive: &&Directive| directive.is_usable && names.contains(&directive.name.as_str());
        let mut levels = self.0.iter().rev().map(|block| block.iter().filter(is_wanted).collect::<Vec<_>>());
        levels.find(|found| !found.is_empty()).unwrap_or_default()
    }

    pub(crate) fn all(&self, name: &str) -> Vec<&'a Directive> {
        self.all_of(&[name])
    }

    pub(crate) fn one(&self, name: &str) -> Option<&'a Directive> {
        self.all(name).pop()
    }

    /// Whether a setting that is not translated is `off`.
    pub(crate) fn is_off(&self, name: &str) -> bool {
        let nearest = self.0.iter().copied().flatten().rfind(|directive| directive.name == name);
        nearest.is_some_and(|directive| directive.arg(0) == "off")
    }

    /// The directive, unless its value is `off`.
    pub(crate) fn unless_off(&self, name: &str) -> Option<&'a Directive> {
        self.one(name).filter(|directive| directive.arg(0) != "off")
    }

    /// The directive, if it is a switch in this position.
    pub(crate) fn switched(&self, name: &str, position: bool) -> Option<&'a Directive> {
        let directive = self.one(name)?;
        let value = [("on", true), ("off", false)]
            .into_iter()
            .find(|(word, _)| directive.arg(0).eq_ignore_ascii_case(word));
        let (_, value) = directive.accept(value.ok_or_else(|| "only on and off are supported".to_owned()))?;
        (value == position).then_some(directive)
    }

    pub(crate) fn ends_in(&self, block: &[Directive]) -> bool {
        self.0.last().is_some_and(|last| std::ptr::eq(*last, block))
    }

    /// RefusalsStayClosed. An unusable directive in an `if` gets no route of its own, so it closes the block around the `if`.
    pub(crate) fn has_refused_guard(&self) -> bool {
        let is_refused_guard = |directive: &Directive| directive.is_refused() && is_guard(directive);
        self.0.iter().copied().flatten().any(|directive| {
            is_refused_guard(directive)
                || (directive.name == "if"
                    && directive.children().iter().any(|inner| !inner.is_usable && is_refused_guard(inner)))
        })
    }
}
