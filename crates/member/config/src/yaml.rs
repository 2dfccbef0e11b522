//! A YAML document whose scalars keep their spelling, so that a member called `007` or `no` keeps its name.
//!
//! The parser hands out a scalar either typed or as text, and the caller has to choose before it knows that a scalar
//! comes. So the document is read twice: for its shape and types, and then along that shape for the text.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{DuplicateKeyPolicy, NonFiniteFloatPolicy, Options, Spanned};

/// A part of a document.
#[derive(Debug)]
pub enum Node {
    /// No value.
    Null,
    /// A single value.
    Scalar(Scalar),
    /// A sequence.
    List(Vec<Node>),
    /// In the order of the file, repeated keys included.
    Map(Vec<(String, Node)>),
}

/// A single value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scalar {
    /// As it is written, without quotes.
    pub text: String,
    /// As YAML understands it: `true` for `yes`, `16` for `0x10`.
    pub typed: String,
}

/// Parses YAML, of which JSON is a part.
///
/// # Errors
/// It is neither, or has several documents.
pub fn parse(text: &str) -> Result<Node, String> {
    parse_document(text).map_err(|error| match error {
        serde_saphyr::Error::MultipleDocuments { location, .. } => {
            format!(
                "a second YAML document begins at line {}; a file holds one, so remove the \"---\"",
                location.line()
            )
        }
        error => error.to_string(),
    })
}

fn parse_document(text: &str) -> Result<Node, serde_saphyr::Error> {
    let options = || {
        let mut options = Options::default();
        options.duplicate_keys = DuplicateKeyPolicy::PassThrough;
        options.non_finite_float_policy = NonFiniteFloatPolicy::AsString;
        options.with_snippet = false;
        options
    };
    let mut node: Node = serde_saphyr::from_str_with_options(text, options())?;
    if matches!(node, Node::Map(_) | Node::List(_)) {
        serde_saphyr::with_deserializer_from_str_with_options(text, options(), |deserializer| {
            Spelling(&mut node).deserialize(deserializer)
        })?;
    }
    Ok(node)
}

/// The line of each field of one mapping, for error messages. The document is that mapping, a list of them, or has such a list
/// under `key`. Empty for any other.
pub fn lines_of_item(text: &str, key: &str, index: usize) -> BTreeMap<String, u64> {
    type Item = BTreeMap<String, Spanned<IgnoredAny>>;
    let keyed = || serde_saphyr::from_str::<BTreeMap<String, Vec<Item>>>(text).ok()?.remove(key);
    let single =
        || Some(vec![serde_saphyr::from_str::<Item>(text).ok().filter(|item| !item.contains_key(key))?]);
    let items = serde_saphyr::from_str::<Vec<Item>>(text).ok().or_else(keyed).or_else(single);
    let item = items.into_iter().flatten().nth(index).unwrap_or_default();
    item.into_iter().map(|(name, value)| (name, value.referenced.line())).collect()
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Node, D::Error> {
        deserializer.deserialize_any(Shape)
    }
}

/// The first pass.
struct Shape;

fn scalar<E>(typed: impl ToString) -> Result<Node, E> {
    Ok(Node::Scalar(Scalar { text: String::new(), typed: typed.to_string() }))
}

impl<'de> Visitor<'de> for Shape {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, a list or a mapping")
    }
    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }
    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }
    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        scalar(value)
    }
    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        scalar(value)
    }
    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        scalar(value)
    }
    fn visit_f64<E>(self, value: f64) -> Result<Node, E> {
        scalar(value)
    }
    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        scalar(value)
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Node::List)
    }
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| entries.next_entry().transpose()).collect::<Result<_, _>>().map(Node::Map)
    }
}

/// The second pass: fills in the text of every scalar.
struct Spelling<'a>(&'a mut Node);

impl<'de> DeserializeSeed<'de> for Spelling<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        match self.0 {
            Node::Null => IgnoredAny::deserialize(deserializer).map(drop),
            Node::Scalar(scalar) => {
                scalar.text = String::deserialize(deserializer)?;
                Ok(())
            }
            Node::List(_) | Node::Map(_) => deserializer.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Spelling<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("what the first pass found")
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if let Node::List(nodes) = self.0 {
            nodes.iter_mut().try_for_each(|node| items.next_element_seed(Spelling(node)).map(drop))?;
        }
        items.next_element::<IgnoredAny>().map(drop)
    }
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        if let Node::Map(nodes) = self.0 {
            for (_, node) in nodes {
                entries.next_key::<String>()?;
                entries.next_value_seed(Spelling(node))?;
            }
        }
        entries.next_key::<IgnoredAny>().map(drop)
    }
}
