//! Encoding and decoding of values. The only user of bincode.
//!
//! An encoded value does not describe its own layout. So callers store a format version beside it.
//!
//! Damaged input may claim a huge length. So decoding fails once the decoded numbers and strings exceed
//! [`VALUE_BYTES_MAX`]. That bounds the memory only roughly: even an input of a few bytes may claim that much, and what
//! collections need beyond their items is not counted.
//!
//! bincode is no longer maintained, so its version is pinned. A replacement must encode the fixtures of the tests to
//! the same bytes.

use serde::{Serialize, de::DeserializeOwned};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Despite the name, [`encode`] reports a failure of bincode with this variant too.
    #[error("cannot decode {what}: {why}")]
    Undecodable { what: &'static str, why: String },
    #[error("{what}: {trailing} trailing bytes")]
    Trailing { what: &'static str, trailing: usize },
    #[error("{what}: {length} bytes exceed the limit of {limit}")]
    TooLarge { what: &'static str, length: usize, limit: usize },
}

/// Callers must split larger data.
const VALUE_BYTES_MAX: usize = 8 << 20;
/// Most commands and messages are smaller, so their buffer need not grow.
const USUAL_BYTES: usize = 128;

fn config() -> bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<VALUE_BYTES_MAX>,
> {
    bincode::config::standard().with_limit::<VALUE_BYTES_MAX>()
}

/// `what` names the value in errors.
pub fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    bincode::serde::encode_into_std_write(value, &mut bytes, config())
        .map_err(|error| CodecError::Undecodable { what, why: error.to_string() })?;
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(CodecError::TooLarge { what, length: bytes.len(), limit: VALUE_BYTES_MAX });
    }
    Ok(bytes)
}

/// The value must use all of `bytes`.
pub fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, CodecError> {
    if bytes.len() > VALUE_BYTES_MAX {
        return Err(CodecError::TooLarge { what, length: bytes.len(), limit: VALUE_BYTES_MAX });
    }
    let (value, used) = bincode::serde::decode_from_slice(bytes, config())
        .map_err(|error| CodecError::Undecodable { what, why: error.to_string() })?;
    match bytes.len() - used {
        0 => Ok(value),
        trailing => Err(CodecError::Trailing { what, trailing }),
    }
}
