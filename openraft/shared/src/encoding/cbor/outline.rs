//! Summarizes an encoded value, to compare it with another one whose elements may be in another order.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use minicbor::Decoder;
use minicbor::data::Type;

use super::reader::Remaining;
use crate::encoding::EncodingError;

#[derive(Default)]
pub(super) struct Outline<'a> {
    /// A hash that does not depend on the order of the elements in arrays and maps.
    pub(super) digest: u64,
    /// How often each text is the key of a map, at any depth.
    fields: BTreeMap<&'a str, Count>,
}

#[derive(Clone, Copy, Default)]
struct Count {
    all: usize,
    not_null: usize,
}

impl<'a> Outline<'a> {
    /// The value must have passed the reader or the writer, which limit its depth.
    pub(super) fn of(value: &'a [u8]) -> Result<Self, EncodingError> {
        let mut outline = Self::default();
        outline.digest = outline.add_item(&mut Decoder::new(value))?;
        Ok(outline)
    }

    /// A field of this input that `kept` lacks, where `kept` is the decoded value. A field that was not `ignored` may have got
    /// another name through `#[serde(alias)]`, so it counts only if there are fewer fields in all.
    pub(super) fn dropped_field(&self, kept: &Outline<'_>, ignored: &BTreeSet<&str>) -> Option<&'a str> {
        let has_fewer = kept.fields_not_null() < self.fields_not_null();
        let is_missing =
            |name, count: &Count| kept.fields.get(name).map_or(0, |kept| kept.all) < count.not_null;
        let mut missing = self.fields.iter().filter(|(name, count)| is_missing(**name, count));
        missing.find(|(name, _)| has_fewer || ignored.contains(**name)).map(|(name, _)| *name)
    }

    fn fields_not_null(&self) -> usize {
        self.fields.values().map(|count| count.not_null).sum()
    }

    /// Counts the fields of the next item, and returns its digest.
    fn add_item(&mut self, decoder: &mut Decoder<'a>) -> Result<u64, EncodingError> {
        let mut sum = 0_u64;
        match decoder.datatype()? {
            Type::Array | Type::ArrayIndef => {
                let mut remaining = Remaining::new(decoder.array()?);
                while remaining.advance(decoder)? {
                    sum = sum.wrapping_add(self.add_item(decoder)?);
                }
                Ok(hash(("array", sum)))
            }
            Type::Map | Type::MapIndef => {
                let mut remaining = Remaining::new(decoder.map()?);
                while remaining.advance(decoder)? {
                    sum = sum.wrapping_add(self.add_entry(decoder)?);
                }
                Ok(hash(("map", sum)))
            }
            Type::Tag => Ok(hash((decoder.tag()?.as_u64(), self.add_item(decoder)?))),
            _ => {
                let start = decoder.position();
                decoder.skip()?;
                Ok(hash(&decoder.input()[start..decoder.position()]))
            }
        }
    }

    fn add_entry(&mut self, decoder: &mut Decoder<'a>) -> Result<u64, EncodingError> {
        let name = decoder.clone().str();
        let key = self.add_item(decoder)?;
        if let Ok(name) = name {
            let count = self.fields.entry(name).or_default();
            count.all += 1;
            count.not_null += usize::from(decoder.datatype()? != Type::Null);
        }
        Ok(hash((key, self.add_item(decoder)?)))
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}
