//! Schemas for texts whose values are listed, and to which later releases may add values.
//!
//! They are for the fields whose Rust type has no schema, or is a plain text. The OpenAPI
//! description opens the enums of all other fields in the same way.

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::Serialize;
use strum::VariantArray;

/// The schema of a text with these known values. It allows any other text too, so that a generated
/// client accepts the values of later releases.
pub fn known_or_later<T: Serialize>(values: impl IntoIterator<Item = T>) -> Schema {
    let known = Vec::from_iter(values);
    json_schema!({"anyOf": [{"type": "string", "enum": known}, {"type": "string"}]})
}

/// [`known_or_later`] with the variants of `T`, for the attribute `schema_with`.
pub fn open_enum<T: VariantArray + Serialize>(_: &mut SchemaGenerator) -> Schema {
    known_or_later(T::VARIANTS)
}
