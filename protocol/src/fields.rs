//! Optional fields of stored structs and messages. [`field`] lists all of them, with the structs that can have each.
//!
//! bincode writes the fields of a struct by position, so a plain new field would make all stored values unreadable. A
//! struct grows by a member of the type [`Fields`] instead. A value in which no such field is set has the same bytes as
//! before, so old data opens unchanged, and nodes of the last release can read it. Any other value names its layout in its
//! version byte: see [`crate::codec`].

pub mod field;
pub mod of;
mod owner;

pub use owner::Owner;

use crate::codec;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::marker::PhantomData;
use std::mem::discriminant;

/// Stands for a struct that has optional fields. [`of`] lists them.
pub trait Holder: 'static {
    /// The first layout in which the struct has its fields. A struct that gets some needs a layout that no stored value has
    /// yet: values of earlier layouts have no bytes for them.
    const LAYOUT: u8;
}

/// An optional field with its value.
pub trait Field {
    /// The type of the value.
    type Value;

    /// Returns the form in which it is stored.
    fn into_stored(self) -> StoredField;

    /// Returns the value of a stored field, if that is this field.
    fn value_in(stored: &StoredField) -> Option<&Self::Value>;
}

/// A field that the struct `H` can have.
pub trait FieldOf<H>: Field {}

/// Any field that is set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoredField(field::Tagged);

/// The optional fields of the struct `H`, in the order of their tags. Declare the member with
/// `#[serde(default, skip_serializing_if = "Fields::is_left_out")]`.
///
/// A queue can belong to a project:
///
/// ```
/// use relais_protocol::fields::{Fields, field, of};
/// Fields::<of::QueueConfig>::default().set(field::Project("shop".to_owned()));
/// ```
///
/// A token can't:
///
/// ```compile_fail
/// use relais_protocol::fields::{Fields, field, of};
/// Fields::<of::Token>::default().set(field::Project("shop".to_owned()));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fields<H>(Vec<StoredField>, PhantomData<H>);

impl<H> Default for Fields<H> {
    fn default() -> Self {
        Self(Vec::new(), PhantomData)
    }
}

impl<H: Holder> Fields<H> {
    /// Returns fields in which only this one is set.
    #[must_use]
    pub fn of(field: impl FieldOf<H>) -> Self {
        Self::default().with(field)
    }

    /// Sets a field, in place of an earlier value.
    pub fn set(&mut self, field: impl FieldOf<H>) {
        self.set_hidden(field);
    }

    /// Like [`Fields::set`], in an expression.
    #[must_use]
    pub fn with(mut self, field: impl FieldOf<H>) -> Self {
        self.set(field);
        self
    }

    /// Like [`Fields::with`], for a field that may be missing.
    #[must_use]
    pub fn with_optional(mut self, field: Option<impl FieldOf<H>>) -> Self {
        self.extend(field);
        self
    }

    /// Removes a field.
    pub fn remove<F: FieldOf<H>>(&mut self) {
        self.remove_hidden::<F>();
    }

    /// Sets all fields of another struct that this struct can have, too.
    pub fn inherit(&mut self, other: &Fields<impl Holder>) {
        for field in other.iter().filter(|field| field.belongs_to::<H>()) {
            self.insert(field.clone());
        }
    }

    /// Returns the fields that are set.
    pub fn iter(&self) -> impl Iterator<Item = &StoredField> {
        self.0.iter()
    }

    /// Returns whether nothing is written for it.
    #[must_use]
    pub fn is_left_out(&self) -> bool {
        self.0.is_empty() && codec::layout() < H::LAYOUT
    }

    pub(crate) fn hidden<F: Field>(&self) -> Option<&F::Value> {
        self.0.iter().find_map(F::value_in)
    }

    pub(crate) fn set_hidden(&mut self, field: impl Field) {
        self.insert(field.into_stored());
    }

    pub(crate) fn remove_hidden<F: Field>(&mut self) {
        self.0.retain(|field| F::value_in(field).is_none());
    }

    fn insert(&mut self, field: StoredField) {
        self.0.retain(|other| discriminant(&other.0) != discriminant(&field.0));
        self.0.push(field);
        self.0.sort();
    }
}

impl<H: Holder, F: FieldOf<H>> Extend<F> for Fields<H> {
    fn extend<I: IntoIterator<Item = F>>(&mut self, fields: I) {
        fields.into_iter().for_each(|field| self.set(field));
    }
}

impl<H: Holder, F: FieldOf<H>> FromIterator<F> for Fields<H> {
    fn from_iter<I: IntoIterator<Item = F>>(fields: I) -> Self {
        let mut all = Self::default();
        all.extend(fields);
        all
    }
}

impl<H: Holder> Serialize for Fields<H> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.iter().for_each(|field| codec::note_field(field.feature(), H::LAYOUT));
        write_added(&self.0, H::LAYOUT, serializer)
    }
}

/// A field of another struct is kept, though nothing can read it, so that the value keeps its encoding.
impl<'de, H: Holder> Deserialize<'de> for Fields<H> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(read_added(H::LAYOUT, deserializer)?, PhantomData))
    }
}

fn write_added<S: Serializer>(value: &impl Serialize, layout: u8, serializer: S) -> Result<S::Ok, S::Error> {
    match serializer.is_human_readable() || codec::layout() >= layout {
        true => value.serialize(serializer),
        false => serializer.serialize_unit(),
    }
}

fn read_added<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(layout: u8, from: D) -> Result<T, D::Error> {
    match from.is_human_readable() || codec::layout() >= layout {
        true => T::deserialize(from),
        false => Ok(T::default()),
    }
}

/// For `#[serde(with)]` on a member that version 0.6.0 has added to a struct that must stay `Copy`. It is absent while it
/// has its default value. Later versions can't use this, because such a member has no tag.
pub(crate) mod untagged {
    use super::{Deserialize, Deserializer, Serialize, Serializer, codec};

    pub(crate) fn serialize<S: Serializer, T: Serialize + Default + PartialEq>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        if *value != T::default() {
            codec::note_field(None, 1);
        }
        super::write_added(value, 1, serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        super::read_added(1, deserializer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{CodecError, FORMAT, decode, decode_packed, encode, encode_packed, encoded_len};

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Row {
        before: u8,
        #[serde(default, skip_serializing_if = "Fields::is_left_out")]
        fields: Fields<of::Webhook>,
        after: u8,
    }

    fn row(fields: Fields<of::Webhook>) -> Row {
        Row { before: 1, fields, after: 2 }
    }

    fn sealed() -> field::Sealed {
        field::Sealed("a".into())
    }

    #[test]
    fn a_struct_inherits_only_the_fields_that_it_can_have() {
        let job = Fields::<of::JobSpec>::of(sealed()).with(field::Grace(5));
        let mut webhook = Fields::<of::Webhook>::default();
        webhook.inherit(&job);
        assert_eq!(webhook, Fields::of(sealed()));
    }

    #[test]
    fn a_value_without_fields_has_the_bytes_of_the_old_struct() {
        let old = encode(FORMAT, &(1_u8, 2_u8));
        assert_eq!(
            (encode(FORMAT, &row(Fields::default())), decode(FORMAT, &old, 99)),
            (old, Ok(row(Fields::default())))
        );
        assert_eq!(serde_json::to_string(&row(Fields::default())).unwrap(), r#"{"before":1,"after":2}"#);
        assert_eq!(codec::feature_of(&row(Fields::default())), None);
    }

    #[test]
    fn fields_survive_beside_values_that_have_none() {
        let mut rows = vec![row(Fields::default()); 600];
        let url = |name: &str| field::UrlSecret(name.into());
        rows[7] = row(Fields::of(url("old")).with(sealed()).with(url("chat")));
        assert_eq!(rows[7], row(Fields::of(sealed()).with(url("chat"))));
        assert_eq!((rows[7].fields.url_secret().unwrap().as_str(), rows[7].fields.secret_name()), ("chat", None));
        let (plain, packed) = (encode(FORMAT, &rows), encode_packed(FORMAT, &rows));
        let mut appended = vec![9];
        codec::append(FORMAT, &rows, &mut appended);
        assert_eq!(appended, [&[9], plain.as_slice()].concat());
        assert!(plain.len() == encoded_len(&rows) && packed.len() < plain.len());
        for bytes in [plain, packed] {
            assert_ne!(bytes[0] & !0x80, FORMAT, "earlier versions refuse this version byte");
            assert_eq!(decode_packed::<Vec<Row>>(FORMAT, &bytes, 1 << 20).as_ref(), Ok(&rows));
        }
        assert_eq!(serde_json::from_value::<Row>(serde_json::to_value(&rows[7]).unwrap()).unwrap(), rows[7]);
    }

    #[test]
    fn a_struct_can_get_fields_beside_stored_values_that_have_some() {
        #[derive(Debug, PartialEq)]
        struct Since<const LAYOUT: u8>;
        impl<const LAYOUT: u8> Holder for Since<LAYOUT> {
            const LAYOUT: u8 = LAYOUT;
        }
        impl<const LAYOUT: u8> FieldOf<Since<LAYOUT>> for field::Sealed {}

        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Grown<const LAYOUT: u8> {
            #[serde(default, skip_serializing_if = "Fields::is_left_out")]
            fields: Fields<Since<LAYOUT>>,
            row: Row,
        }
        let inner = || row(Fields::of(sealed()));
        let (stored, grown) = (encode(FORMAT, &inner()), Grown::<2> { fields: Fields::default(), row: inner() });
        assert_eq!((stored[0], &encode(FORMAT, &grown)), (0x41, &stored));
        assert_eq!(decode(FORMAT, &stored, 99), Ok(grown));
        let filled = Grown::<2> { fields: Fields::of(sealed()), row: row(Fields::default()) };
        assert_eq!(decode(FORMAT, &encode(FORMAT, &filled), 99), Ok(filled));
        let later = Grown::<7> { fields: Fields::of(sealed()), row: row(Fields::default()) };
        assert!(matches!(decode::<Grown<7>>(FORMAT, &encode(FORMAT, &later), 99), Err(CodecError::Version { .. })));
    }

    #[test]
    fn a_field_of_a_later_version_is_an_error() {
        let mut bytes = encode(FORMAT, &row(Fields::of(sealed())));
        // The version, `before`, the number of fields, and then the tag.
        bytes[1 + 1 + 8] = 200;
        assert!(matches!(decode::<Row>(FORMAT, &bytes, 99), Err(CodecError::Malformed(_))));
    }
}
