//! The macros that give the frozen types their encoding. Only the primitives are those of the core.

pub use cluster_proto::wire::codec::{Full, Malformed, Reader, Wire, Writer};

/// A struct whose encoding is its fields in order.
macro_rules! record {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq)]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

        const _: () = {
            use ::cluster_proto::wire::codec::{Full, Malformed, Reader, Wire, Writer};

            impl Wire for $name {
                fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
                    $(Wire::put(&self.$field, to)?;)*
                    Ok(())
                }

                fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                    Ok(Self { $($field: Wire::get(from)?,)* })
                }
            }
        };
    };
}

/// An enum without fields whose encoding is one byte.
macro_rules! choice {
    ($(#[$doc:meta])* $name:ident { $($(#[$item_doc:meta])* $item:ident = $code:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq)]
        pub enum $name { $($(#[$item_doc])* $item = $code,)* }

        const _: () = {
            use ::cluster_proto::wire::codec::{Full, Malformed, Reader, Wire, Writer};

            impl Wire for $name {
                fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
                    (*self as u8).put(to)
                }

                fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                    match u8::get(from)? {
                        $($code => Ok(Self::$item),)*
                        _ => Err(Malformed::Range),
                    }
                }
            }
        };
    };
}

/// An enum whose encoding is one byte and the fields of its variant in order.
macro_rules! tagged {
    ($(#[$doc:meta])* $name:ident {
        $($(#[$item_doc:meta])* $code:literal => $item:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* },)*
    }) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq)]
        #[allow(clippy::large_enum_variant, reason = "few values exist at a time")]
        pub enum $name { $($(#[$item_doc])* $item { $($(#[$field_doc])* $field: $type,)* },)* }

        const _: () = {
            use ::cluster_proto::wire::codec::{Full, Malformed, Reader, Wire, Writer};

            impl Wire for $name {
                fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
                    match self {
                        $(Self::$item { $($field,)* } => {
                            u8::put(&$code, to)?;
                            $(Wire::put($field, to)?;)*
                        })*
                    }
                    Ok(())
                }

                fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                    match u8::get(from)? {
                        $($code => Ok(Self::$item { $($field: Wire::get(from)?,)* }),)*
                        _ => Err(Malformed::Range),
                    }
                }
            }
        };
    };
}
pub(crate) use {choice, record, tagged};
