//! Names of protocols on the command line: what `--help` lists, shells complete and a typing error is told.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use consensus_dispatch::ProtocolName;

/// Takes the name of a protocol, as text.
pub fn names() -> PossibleValuesParser {
    let value = |protocol: &ProtocolName| PossibleValue::new(protocol.name()).aliases(protocol.aliases());
    PossibleValuesParser::new(ProtocolName::ALL.iter().map(value))
}

/// Takes the name of a protocol.
pub fn parser() -> impl TypedValueParser<Value = ProtocolName> {
    names().try_map(|name| name.parse::<ProtocolName>())
}
