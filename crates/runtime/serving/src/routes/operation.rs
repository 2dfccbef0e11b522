//! What the OpenAPI document says about a route. Nothing is computed until the document is asked for.

use schemars::transform::{RecursiveTransform, Transform};
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::Value;

use super::simplify::simplify;

pub(super) const JSON: &str = "application/json";
pub(super) const SCHEMAS_PATH: &str = "/components/schemas";

/// The JSON Schema of a body or a parameter.
#[derive(Clone, Copy, Debug)]
pub struct Schema(Source);

#[derive(Clone, Copy, Debug)]
enum Source {
    Type(fn(&mut SchemaGenerator) -> schemars::Schema),
    Literal { name: Option<&'static str>, json: &'static str, references: &'static [Schema] },
}

impl Schema {
    /// Any text.
    pub const STRING: Schema = Schema::of::<String>();
    /// A whole number.
    pub const INTEGER: Schema = Schema::literal(r#"{"type": "integer"}"#, &[]);
    /// Anything, such as the bytes of a file.
    pub const ANY: Schema = Schema::literal("{}", &[]);
    /// The body of every refusal.
    pub const ERROR: Schema = Schema::of::<crate::http::ErrorBody>();

    /// The schema that schemars derives from a type. Prefer it: it cannot disagree with the code.
    pub const fn of<T: JsonSchema>() -> Schema {
        Schema(Source::Type(SchemaGenerator::subschema_for::<T>))
    }

    /// A schema in JSON, for a value without a type of its own. It may `$ref` the named schemas in `references`.
    pub const fn literal(json: &'static str, references: &'static [Schema]) -> Schema {
        Schema(Source::Literal { name: None, json, references })
    }

    /// As [`literal`](Schema::literal), but listed once under `components`.
    pub const fn named(name: &'static str, json: &'static str, references: &'static [Schema]) -> Schema {
        Schema(Source::Literal { name: Some(name), json, references })
    }

    /// The schema or a reference to it. What it refers to is added to `generator`.
    pub(super) fn generate(self, generator: &mut SchemaGenerator) -> Value {
        let (name, json, references) = match self.0 {
            Source::Type(generate) => {
                // The generator simplifies only its definitions, not what is inline.
                let mut schema = generate(generator);
                RecursiveTransform(simplify).transform(&mut schema);
                return schema.to_value();
            }
            Source::Literal { name, json, references } => (name, json, references),
        };
        for reference in references {
            reference.generate(generator);
        }
        let schema = serde_json::from_str(json).expect("a literal schema is JSON");
        let Some(name) = name else { return schema };
        generator.definitions_mut().insert(name.to_owned(), schema);
        serde_json::json!({ "$ref": format!("#{SCHEMAS_PATH}/{name}") })
    }
}

/// An OpenAPI operation. Path parameters that it does not describe are strings, and every route may answer [`Schema::ERROR`].
#[derive(Clone, Debug, Default)]
pub struct Operation {
    pub(super) tag: &'static str,
    pub(super) id: &'static str,
    pub(super) summary: &'static str,
    pub(super) description: &'static str,
    pub(super) parameters: Vec<Parameter>,
    pub(super) bodies: Vec<(&'static str, Schema)>,
    pub(super) is_body_optional: bool,
    pub(super) responses: Vec<Reply>,
}

#[derive(Clone, Debug)]
pub(super) struct Parameter {
    pub place: &'static str,
    pub name: &'static str,
    pub is_required: bool,
    pub schema: Schema,
    pub description: &'static str,
}

#[derive(Clone, Debug)]
pub(super) struct Reply {
    pub status: u16,
    pub description: &'static str,
    pub content: Option<(&'static str, Schema)>,
}

impl Operation {
    /// Generated clients group their functions by `tag` and name them by `id`, so neither may change.
    pub fn new(tag: &'static str, id: &'static str, summary: &'static str) -> Operation {
        Operation { tag, id, summary, ..Operation::default() }
    }

    /// What the summary leaves out.
    #[must_use]
    pub fn description(self, description: &'static str) -> Operation {
        Operation { description, ..self }
    }

    /// A parameter in the path.
    #[must_use]
    pub fn path(self, name: &'static str, schema: Schema, description: &'static str) -> Operation {
        self.parameter(Parameter { place: "path", name, is_required: true, schema, description })
    }

    /// An optional query parameter.
    #[must_use]
    pub fn query(self, name: &'static str, schema: Schema, description: &'static str) -> Operation {
        self.parameter(Parameter { place: "query", name, is_required: false, schema, description })
    }

    /// A query parameter that must be given.
    #[must_use]
    pub fn required_query(self, name: &'static str, schema: Schema, description: &'static str) -> Operation {
        self.parameter(Parameter { place: "query", name, is_required: true, schema, description })
    }

    /// An optional request header.
    #[must_use]
    pub fn header(self, name: &'static str, schema: Schema, description: &'static str) -> Operation {
        self.parameter(Parameter { place: "header", name, is_required: false, schema, description })
    }

    /// A JSON request body.
    #[must_use]
    pub fn body(self, schema: Schema) -> Operation {
        self.body_as(JSON, schema)
    }

    /// A JSON request body that may be left out.
    #[must_use]
    pub fn optional_body(self, schema: Schema) -> Operation {
        Operation { is_body_optional: true, ..self.body(schema) }
    }

    /// A request body of another media type.
    #[must_use]
    pub fn body_as(mut self, media_type: &'static str, schema: Schema) -> Operation {
        self.bodies.push((media_type, schema));
        self
    }

    /// A JSON response.
    #[must_use]
    pub fn response(self, status: u16, description: &'static str, schema: Schema) -> Operation {
        self.response_as(status, description, JSON, schema)
    }

    /// A response of another media type.
    #[must_use]
    pub fn response_as(
        mut self,
        status: u16,
        description: &'static str,
        media_type: &'static str,
        schema: Schema,
    ) -> Operation {
        self.responses.push(Reply { status, description, content: Some((media_type, schema)) });
        self
    }

    /// A response whose body is empty or not described.
    #[must_use]
    pub fn status(mut self, status: u16, description: &'static str) -> Operation {
        self.responses.push(Reply { status, description, content: None });
        self
    }

    /// A refusal that callers should expect.
    #[must_use]
    pub fn error(self, status: u16, description: &'static str) -> Operation {
        self.response(status, description, Schema::ERROR)
    }

    fn parameter(mut self, parameter: Parameter) -> Operation {
        self.parameters.push(parameter);
        self
    }
}
