//! Puts the bodies of entries, and the items of a state, into the body of a [message](super).

use crate::base::types::body_length;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use keelfs_base::codec::CodecError;
use keelfs_base::limits::FRAME_BODY_BYTES_MAX;
use keelfs_log::{self as log, Body, EntryId};
use serde::{Deserialize, Serialize};

/// An entry without its body, which is in the body of the message.
#[derive(Serialize, Deserialize)]
pub struct PackedEntry {
    pub id: EntryId,
    command: Bytes,
    body_length: u32,
}

#[derive(Serialize, Deserialize)]
pub enum FetchedBody {
    /// The requested body is the next `length` bytes of the message's body.
    Here {
        length: u32,
    },
    /// No file refers to the body in the committed state at index `at`.
    Dead {
        at: u64,
    },
    Unreadable {
        why: String,
    },
}

/// Split entries into the part for the header, and all bodies in order.
pub fn pack(stored: Vec<log::Entry>) -> Result<(Vec<PackedEntry>, Bytes), CodecError> {
    let mut entries = Vec::with_capacity(stored.len());
    let mut bodies = Vec::with_capacity(stored.len());
    for log::Entry { id, command, body } in stored {
        entries.push(PackedEntry { id, command, body_length: body_length(&body) });
        match body {
            Body::Bytes(bytes) => bodies.push(bytes),
            Body::Absent(_) => {
                let why = format!("entry {} was read without its body", id.index);
                return Err(CodecError::Undecodable { what: "entries", why });
            }
        }
    }
    Ok((entries, joined(bodies)))
}

/// The reverse of [`pack`]. The bodies are not copied.
pub fn unpack(packed: Vec<PackedEntry>, mut bodies: Bytes) -> Result<Vec<log::Entry>, CodecError> {
    let mut entries = Vec::with_capacity(packed.len());
    for PackedEntry { id, command, body_length } in packed {
        let body = Body::Bytes(take(&mut bodies, body_length as usize)?);
        entries.push(log::Entry { id, command, body });
    }
    taken(&bodies)?;
    Ok(entries)
}

/// Join buffers. A single one is not copied.
pub fn joined(mut parts: Vec<Bytes>) -> Bytes {
    parts.retain(|part| !part.is_empty());
    match parts.len() {
        1 => parts.swap_remove(0),
        _ => parts.concat().into(),
    }
}

/// The next `length` bytes, without a copy.
pub fn take(bytes: &mut Bytes, length: usize) -> Result<Bytes, CodecError> {
    if length <= bytes.len() {
        Ok(bytes.split_to(length))
    } else {
        Err(CodecError::Undecodable { what: "message body", why: "shorter than its header says".into() })
    }
}

/// Check that calls of [`take`] have consumed the whole body of a message.
pub fn taken(bytes: &Bytes) -> Result<(), CodecError> {
    match bytes.len() {
        0 => Ok(()),
        trailing => Err(CodecError::Trailing { what: "message body", trailing }),
    }
}

/// `false`: the item does not fit into the frame.
pub fn push_item(body: &mut BytesMut, item: &Bytes) -> bool {
    let fits = body.len() + 4 + item.len() <= FRAME_BODY_BYTES_MAX;
    if fits {
        body.put_u32_le(item.len() as u32);
        body.extend_from_slice(item);
    }
    fits
}

pub fn items(mut body: Bytes) -> Result<Vec<Bytes>, CodecError> {
    let mut items = Vec::new();
    while !body.is_empty() {
        let length = take(&mut body, 4)?.get_u32_le();
        items.push(take(&mut body, length as usize)?);
    }
    Ok(items)
}
