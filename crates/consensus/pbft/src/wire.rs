//! The wire form of a struct: its fields, one after the other.

/// Implements [`types::Wire`] for structs by their fields, in the order given.
macro_rules! wire {
    ($($name:ident { $($field:ident),+ })+) => {$(
        impl types::Wire for $name {
            fn encode(&self, out: &mut Vec<u8>) {
                $(self.$field.encode(out);)+
            }
            fn decode(input: &mut types::Reader) -> Result<Self, types::WireError> {
                Ok($name { $($field: types::Wire::decode(input)?),+ })
            }
        }
    )+};
}
