//! JSON documents and Bloom filters in the RDB formats of Redis's modules.
//!
//! | type, version | fields |
//! | --- | --- |
//! | `ReJSON-RL` 0 | [nodes](read_nodes) |
//! | 2 | JSON text; a number; two strings unless that is 0 |
//! | 3, which is written | JSON text |
//! | 4 | CBOR |
//! | `MBbloom--` 4 | items, layers, options, expansion; for each layer its capacity, error, probes, bits per item, bits, 0, bitmap and items |

use std::borrow::Cow;

use ringfort_json::{self as json, Budget, Builder, Document};
use ringfort_rdb::payload::Parts;
use ringfort_rdb::{FieldReader, FieldWriter, ModuleType, PayloadError, ReadError};
use ringfort_resp::Rules;

use super::PART_BYTES_MAX;
use crate::{
    VALUE_BYTES_MAX,
    error::CommandError,
    record::Kind,
    task::{BYTES_PER_STEP, Pace, at_once},
    types::bloom::{Filter, FilterBuilder, Header, LAYERS_MAX, Layer},
};

const MALFORMED: CommandError =
    CommandError::Payload(PayloadError::Value(ReadError::Damaged("what a module wrote")));
/// Steps for the fields of one node or layer.
const FIELDS_STEPS: usize = 4;
/// Room for what a payload has beyond the stored bytes, so that a large one is not copied to grow.
const FRAME_BYTES: usize = 64;
/// Up to this size of a document's payload, [`estimated_len`] covers the worst case.
const SHORT_DOCUMENT_BYTES: usize = 1 << 10;

impl From<ReadError> for CommandError {
    fn from(error: ReadError) -> Self {
        PayloadError::Value(error).into()
    }
}

/// The bytes that RESTORE would store for the payload of a document or a filter. Ignores the checksum, and never pauses.
///
/// # Errors
/// RESTORE's error reply.
pub fn restored_len(payload: &[u8]) -> Result<usize, String> {
    let restored = at_once(async {
        let fields = FieldReader::of(&Parts::extended(payload, PART_BYTES_MAX)?).ok_or(MALFORMED)?;
        deserialize(fields, Rules::NEWEST, &mut { Pace::UNLIMITED }).await
    });
    restored.map(|(_, stored)| stored.len()).map_err(|error| error.to_string())
}

/// A quick upper bound on [`restored_len`]. For a long document it is only a generous estimate, because the worst case would
/// evict many times too much.
pub(crate) fn estimated_len(fields: FieldReader<'_>) -> usize {
    let FieldReader { module, version, .. } = fields;
    let bytes = fields.expanded_bytes(8 * (1 + LAYERS_MAX as usize)).unwrap_or(0).min(VALUE_BYTES_MAX);
    let short = bytes.min(SHORT_DOCUMENT_BYTES);
    VALUE_BYTES_MAX.min(match module {
        // At worst, a float of two bytes becomes a node of twenty.
        ModuleType::Json if version == 4 => (5 * bytes).max(10 * short),
        // At worst, a character of version 0 becomes an escape of six bytes.
        ModuleType::Json => (2 * bytes).max(6 * short),
        ModuleType::Bloom => bytes + bytes.min(LAYERS_MAX as usize * Layer::BYTES),
    })
}

pub(super) async fn serialize_document(stored: &[u8], pace: &mut Pace) -> Result<Vec<u8>, CommandError> {
    let mut text = Vec::with_capacity(stored.len());
    json::print(stored, &mut text, &mut Budget::new(pace)).await?;
    let mut out = FieldWriter::new(ModuleType::Json, Vec::with_capacity(text.len() + FRAME_BYTES));
    out.string(&text);
    pace.spend(text.len() / BYTES_PER_STEP).await;
    Ok(out.end())
}

pub(super) async fn serialize_filter(stored: &[u8], pace: &mut Pace) -> Vec<u8> {
    let filter = Filter::new(stored);
    let header = filter.header();
    let mut out = FieldWriter::new(ModuleType::Bloom, Vec::with_capacity(stored.len() + FRAME_BYTES));
    out.integer(header.items).integer(header.layers).integer(header.options).integer(header.expansion);
    for (layer, bitmap) in filter.layers() {
        out.integer(layer.capacity).double(layer.error).integer(layer.probes).double(layer.bits_per_item);
        out.integer(layer.bits).integer(0).string(bitmap).integer(layer.items);
        pace.spend(FIELDS_STEPS + bitmap.len() / BYTES_PER_STEP).await;
    }
    out.end()
}

/// Builds the value to store.
pub(super) async fn deserialize(
    mut fields: FieldReader<'_>,
    rules: Rules,
    pace: &mut Pace,
) -> Result<(Kind, Vec<u8>), CommandError> {
    let read = match fields.module {
        ModuleType::Json => read_document(&mut fields, rules, &mut Budget::new(pace))
            .await
            .map(|it| (Kind::Json, it.into_bytes())),
        ModuleType::Bloom => read_filter(&mut fields, pace).await.map(|stored| (Kind::Bloom, stored)),
    };
    // Only what Ringfort cannot hold has an error of its own. Tools recognise all other failures by Redis's text.
    let is_unsupported =
        |error: &CommandError| error.limit().is_some() || *error == json::Error::LongNumber.into();
    let value = read.map_err(|error| if is_unsupported(&error) { error } else { MALFORMED })?;
    fields.end()?;
    Ok(value)
}

/// Reads a string, and counts the work of decompressing it.
async fn read_string<'a>(
    fields: &mut FieldReader<'a>,
    budget: &mut Budget<'_>,
) -> Result<Cow<'a, [u8]>, CommandError> {
    let string = fields.string()?;
    budget.spend(string.len() / BYTES_PER_STEP).await?;
    Ok(string)
}

async fn read_document(
    fields: &mut FieldReader<'_>,
    rules: Rules,
    budget: &mut Budget<'_>,
) -> Result<Document, CommandError> {
    if fields.version == 0 {
        return read_nodes(fields, budget).await;
    }
    let encoded = read_string(fields, budget).await?;
    if fields.version == 2 && fields.integer()? != 0 {
        read_string(fields, budget).await?;
        read_string(fields, budget).await?;
    }
    if fields.version == 4 {
        return Ok(json::parse_cbor(&encoded, budget).await?);
    }
    // Redis has rounded its numbers already, but Valkey saves them as its clients have written them.
    if rules.refuses_long_json_numbers() {
        json::for_long_numbers(&encoded, budget, |_| Err(json::Error::LongNumber)).await?;
    }
    Ok(json::parse(&encoded, budget).await?)
}

/// Reads the format of RedisJSON 1. A node is a type and a value, which for a container is a count and its children.
async fn read_nodes(fields: &mut FieldReader<'_>, budget: &mut Budget<'_>) -> Result<Document, CommandError> {
    const NULL: u64 = 1;
    const STRING: u64 = 2;
    const DOUBLE: u64 = 4;
    const INTEGER: u64 = 8;
    const BOOLEAN: u64 = 16;
    const OBJECT: u64 = 32;
    const ARRAY: u64 = 64;
    const MEMBER: u64 = 128;

    let mut builder = Builder::default();
    // The type of each open container, and the number of its unread children. The builder limits the depth.
    let mut open = Vec::new();
    loop {
        budget.spend(FIELDS_STEPS).await?;
        match fields.integer()? {
            NULL => builder.null()?,
            STRING => builder.string(&read_string(fields, budget).await?, budget).await?,
            DOUBLE => builder.double(fields.double()?)?,
            INTEGER => builder.integer(fields.integer()?.cast_signed().into())?,
            BOOLEAN => builder.boolean(*read_string(fields, budget).await? == *b"1")?,
            OBJECT => {
                builder.begin_object()?;
                open.push((OBJECT, fields.integer()?));
            }
            ARRAY => {
                builder.begin_array()?;
                open.push((ARRAY, fields.integer()?));
            }
            _ => return Err(MALFORMED),
        }
        while open.pop_if(|(_, unread)| *unread == 0).is_some() {
            builder.end(budget).await?;
        }
        let Some((container, unread)) = open.last_mut() else { return Ok(builder.finish()?) };
        *unread -= 1;
        if *container == OBJECT {
            if fields.integer()? != MEMBER {
                return Err(MALFORMED);
            }
            builder.string(&read_string(fields, budget).await?, budget).await?;
        }
    }
}

async fn read_filter(fields: &mut FieldReader<'_>, pace: &mut Pace) -> Result<Vec<u8>, CommandError> {
    let header = Header {
        items: fields.integer()?,
        layers: fields.integer()?,
        options: fields.integer()?,
        expansion: fields.integer()?,
    };
    let mut builder = FilterBuilder::new(header)?;
    for _ in 0..header.layers {
        let capacity = fields.integer()?;
        let error = fields.double()?;
        let probes = fields.integer()?;
        let bits_per_item = fields.double()?;
        let bits = fields.integer()?;
        if fields.integer()? != 0 {
            return Err(MALFORMED);
        }
        let bitmap = fields.string()?;
        pace.spend(FIELDS_STEPS + bitmap.len() / BYTES_PER_STEP).await;
        let items = fields.integer()?;
        builder.push(
            Layer { capacity, error, probes, bits_per_item, bits, bytes: bitmap.len() as u64, items },
            &bitmap,
        )?;
    }
    Ok(builder.finish()?)
}
