//! Makes values of any type that serde can read, until each part of the type has been in one.
//!
//! A *part* is a struct (`Job`), a variant with its tag (`Record::Tick=0`) or an added field (`Token.queues`). Numbers and
//! texts count upwards, so no two neighbours are equal. Options and lists are filled only in new parts and on the way to
//! them, which keeps the samples short.

use crate::kinds::OWNERS;
use serde::de::value::{Error, StrDeserializer};
use serde::de::{self, DeserializeSeed, Deserializer, Visitor};
use std::collections::{BTreeSet, VecDeque};

type Names = &'static [&'static str];

#[derive(Default)]
pub(crate) struct Sampler {
    /// The names of all added fields that the types have.
    pub(crate) field_names: BTreeSet<&'static str>,
    /// The parts of earlier samples.
    seen: BTreeSet<String>,
    /// The ways to the parts that are still to be sampled.
    open: VecDeque<Vec<String>>,
    /// The way to the part that this sample is for.
    way: Vec<String>,
    /// The parts that this sample is the first to have.
    new_parts: Vec<String>,
    /// The parts around the value that is being made.
    inside: Vec<String>,
    /// The owner and the name of the member whose value begins next.
    member: Option<(&'static str, &'static str)>,
    /// The name of the added field whose value begins next.
    field: Option<&'static str>,
    count: u8,
}

impl Sampler {
    pub(crate) fn begin_kind(&mut self, name: &str) {
        self.open.push_back(vec![name.to_owned()]);
    }

    /// Returns false if all parts of the kind have been sampled.
    pub(crate) fn begin_sample(&mut self) -> bool {
        self.open.retain(|way| way.last().is_some_and(|part| !self.seen.contains(part)));
        let Some(way) = self.open.pop_front() else { return false };

        self.count = 0;
        self.member = None;
        self.inside.clear();
        self.enter(way[0].clone());
        self.way = way;
        true
    }

    /// Returns the parts that no earlier sample has.
    pub(crate) fn end_sample(&mut self) -> Vec<String> {
        self.seen.extend(self.new_parts.iter().cloned());
        assert!(self.way.iter().all(|part| self.seen.contains(part)), "the sample has missed {:?}", self.way);
        std::mem::take(&mut self.new_parts)
    }

    fn next_number(&mut self) -> u8 {
        self.count = self.count % 100 + 1;
        self.count
    }

    fn enter(&mut self, part: String) {
        if !self.seen.contains(&part) && !self.new_parts.contains(&part) {
            self.new_parts.push(part.clone());
        }
        self.inside.push(part);
    }

    fn within<T>(&mut self, part: String, make: impl FnOnce(&mut Self) -> T) -> T {
        self.enter(part);
        let value = make(self);
        self.inside.pop();
        value
    }

    /// Returns whether an option or a list gets a value here. A job in a job gets none, or it would never end.
    fn fills(&self) -> bool {
        let (part, outer) = self.inside.split_last().expect("a sample has begun");
        !outer.contains(part) && (self.way.contains(part) || !self.seen.contains(part))
    }

    /// Plans a sample for each of these alternatives. Returns the position of the one that this sample is for, if any.
    fn plan(&mut self, parts: &[String]) -> Option<usize> {
        for part in parts.iter().filter(|part| !self.seen.contains(*part)) {
            self.open.push_back(self.inside.iter().chain([part]).cloned().collect());
        }
        parts.iter().position(|part| self.way.contains(part))
    }

    fn items(&mut self, count: usize) -> Items<'_> {
        Items { sampler: self, members: vec![None; count].into_iter() }
    }

    fn members(&mut self, owner: &'static str, names: Names) -> Items<'_> {
        let members: Vec<_> = names.iter().map(|name| Some((owner, *name))).collect();
        Items { sampler: self, members: members.into_iter() }
    }

    /// Makes the added fields of a struct: the one that this sample is for, or none.
    fn added_fields<'de, V: Visitor<'de>>(&mut self, owner: &str, visitor: V) -> Result<V::Value, Error> {
        let listed = OWNERS.iter().find(|(name, _)| *name == owner);
        let (_, names) = listed.unwrap_or_else(|| panic!("name the added fields of {owner} in kinds.rs"));
        let names: Vec<&str> = names.split_whitespace().collect();
        let parts: Vec<String> = names.iter().map(|name| format!("{owner}.{name}")).collect();

        let Some(chosen) = self.plan(&parts) else { return visitor.visit_seq(self.items(0)) };
        self.field = Some(names[chosen]);
        self.within(parts[chosen].clone(), |sampler| visitor.visit_seq(sampler.items(1)))
    }
}

macro_rules! numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_u8(self.next_number())
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Sampler {
    type Error = Error;

    /// Outside of the codec, only a format for people reads the members that versions have added.
    fn is_human_readable(&self) -> bool {
        matches!(self.member, Some((_, "fields") | ("LogPosition", "leader")))
    }

    numbers!(deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128);
    numbers!(deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_f32 deserialize_f64);
    serde::forward_to_deserialize_any!(char str string bytes byte_buf identifier ignored_any);

    /// Makes a text. It has octal digits, because the mode of a file is such a text.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(format!("{:o}", self.next_number()))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.next_number() % 2 == 1)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.fills() { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if let Some((owner, "fields")) = self.member {
            return self.added_fields(owner, visitor);
        }
        let count = usize::from(self.fills());
        visitor.visit_seq(self.items(count))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let count = usize::from(self.fills());
        visitor.visit_map(self.items(count))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(count))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, count: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.items(count))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        members: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.within(name.to_owned(), |sampler| visitor.visit_seq(sampler.members(name, members)))
    }

    fn deserialize_enum<V: Visitor<'de>>(self, name: &str, variants: Names, visitor: V) -> Result<V::Value, Error> {
        if let Some(field) = self.field.take() {
            self.field_names.extend(variants);
            return visitor.visit_enum(Variant { sampler: self, name: field });
        }

        let tagged = variants.iter().enumerate();
        let parts: Vec<String> = tagged.map(|(tag, variant)| format!("{name}::{variant}={tag}")).collect();
        let first_unseen = parts.iter().position(|part| !self.seen.contains(part));
        let chosen = self.plan(&parts).or(first_unseen).unwrap_or(0);
        self.within(parts[chosen].clone(), |sampler| visitor.visit_enum(Variant { sampler, name: variants[chosen] }))
    }
}

/// The members of a struct, or the items of a list, tuple or map.
struct Items<'s> {
    sampler: &'s mut Sampler,
    members: std::vec::IntoIter<Option<(&'static str, &'static str)>>,
}

impl<'de> de::SeqAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(member) = self.members.next() else { return Ok(None) };
        self.sampler.member = member;
        seed.deserialize(&mut *self.sampler).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.sampler.member = None;
        seed.deserialize(&mut *self.sampler)
    }
}

/// The chosen variant of an enum.
struct Variant<'s> {
    sampler: &'s mut Sampler,
    name: &'static str,
}

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(StrDeserializer::new(self.name))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.sampler)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.sampler.items(count))
    }

    fn struct_variant<V: Visitor<'de>>(self, members: Names, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.sampler.members(self.name, members))
    }
}
