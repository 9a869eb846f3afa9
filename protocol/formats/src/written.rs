//! Defines a format once, as a [`record!`](crate::record). Its reader, its description and its JSON schema all follow from that.
//!
//! Reading a record never fails. Each field stays as it is written until somebody asks for its value, because a workflow's fields
//! may contain expressions, and a stored definition must open even if today's checks would reject it.

pub mod syntax;

mod input;
mod templated;

pub use input::{EXPRESSION_START, Input, Invalid, Parsed};
pub use templated::{Answer, Templated};

use crate::description::{Field, Type, types};
use relais_protocol::json_text::Json;
use std::ops::Deref;
use syntax::Syntax;

/// A type that a field of a record can have: a [`Templated`] value, or another record.
pub trait Member: Sized {
    /// What its syntax reads. A nested record reads its own fields.
    type Value;

    /// Attaches the syntax to what the user wrote.
    fn bind(input: Input, syntax: &'static Syntax<Self::Value>) -> Self;

    /// Reads each value that is given, so that no field can be defined and then go unchecked.
    ///
    /// # Errors
    /// Returns the first invalid value.
    fn check_values(&self) -> Parsed<()>;
}

/// A map with known fields.
pub trait Record: Deref<Target = Input> + Sized {
    /// Finds the fields in an input.
    fn at(input: Input) -> Self;

    /// Returns its fields, including hidden ones.
    fn fields() -> &'static [Field];

    /// Finds the fields in a value. Positions in errors start at that value.
    #[must_use]
    fn of(json: Json) -> Self {
        Self::at(Input::root(json))
    }

    /// Does the same for JSON text. Malformed text has no fields.
    #[must_use]
    fn of_text(text: &str) -> Self {
        Self::of(Json::parse(text).unwrap_or_default())
    }

    /// Returns the fields that users may write.
    #[must_use]
    fn visible_fields() -> Vec<Field> {
        Self::fields().iter().filter(|field| !field.is_hidden).cloned().collect()
    }

    /// Returns its description.
    #[must_use]
    fn describe() -> Type {
        types::record(Self::visible_fields())
    }

    /// Returns the names of its fields.
    #[must_use]
    fn names() -> Vec<&'static str> {
        Self::fields().iter().map(|field| field.name).collect()
    }

    /// Returns the names of the fields of one [variant](Syntax::only_for).
    #[must_use]
    fn names_for(variant: &str) -> Vec<&'static str> {
        Self::fields().iter().filter(|field| field.applies_to(variant)).map(|field| field.name).collect()
    }

    /// Accepts null, or a map with known fields.
    ///
    /// # Errors
    /// Names the first unknown field.
    fn check_names(&self) -> Parsed<()> {
        self.only(&Self::names())
    }

    /// Accepts null, or a map with the fields of one variant.
    ///
    /// # Errors
    /// Names the first other field.
    fn check_names_for(&self, variant: &str) -> Parsed<()> {
        self.only(&Self::names_for(variant))
    }
}

/// Defines a [`Record`]. Each field has its help text as a doc comment, its type, and its [syntax].
#[macro_export]
macro_rules! record {
    ($(#[$about:meta])* $visibility:vis struct $record:ident {
        $($(#[doc = $help:literal])+ $name:ident: $type:ty = $syntax:expr,)+
    }) => {
        $(#[$about])*
        #[derive(Clone, Debug)]
        $visibility struct $record {
            input: $crate::written::Input,
            $($(#[doc = $help])+ pub $name: $type,)+
        }

        const _: () = {
            use $crate::written::{Member, Record, syntax::Syntax};
            use ::std::sync::LazyLock;

            struct Syntaxes {
                $($name: Syntax<<$type as Member>::Value>,)+
            }

            static SYNTAXES: LazyLock<Syntaxes> = LazyLock::new(|| Syntaxes {
                $($name: $syntax.named(stringify!($name), concat!($($help),+)),)+
            });
            static FIELDS: LazyLock<Vec<$crate::description::Field>> =
                LazyLock::new(|| [$(SYNTAXES.$name.fields()),+].concat());

            impl Record for $record {
                fn at(input: $crate::written::Input) -> Self {
                    let pointer = input.pointer().into();
                    Self { $($name: SYNTAXES.$name.find_in(&input, &pointer),)+ input }
                }

                fn fields() -> &'static [$crate::description::Field] {
                    &FIELDS
                }
            }

            impl Member for $record {
                type Value = ();

                fn bind(input: $crate::written::Input, _: &'static Syntax<()>) -> Self {
                    Self::at(input)
                }

                fn check_values(&self) -> $crate::written::Parsed<()> {
                    $(self.$name.check_values()?;)+
                    Ok(())
                }
            }

            impl Default for $record {
                fn default() -> Self {
                    Self::of(Default::default())
                }
            }

            impl ::std::ops::Deref for $record {
                type Target = $crate::written::Input;

                fn deref(&self) -> &Self::Target {
                    &self.input
                }
            }
        };
    };
}
