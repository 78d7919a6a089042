//! Converts access control lists between their text in archives, that of acl(5), and the bytes that Linux stores.
//!
//! The stored form is a version, and then eight bytes for each entry: the *tag* and the permissions with 16 bits each,
//! and the id with 32 bits, all in little-endian order. `fs/commands/acl/list.rs` reads that form.

use super::record::number;
use super::types::Result;
use std::collections::HashMap;
use std::process::Command;

const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const ENTRY_BYTES: usize = 8;
const NO_ID: u32 = u32::MAX;
const PERMISSIONS: [(u8, char); 3] = [(4, 'r'), (2, 'w'), (1, 'x')];

// The tags, which say to whom an entry applies.
/// No valid entry has this tag.
const NO_TAG: u8 = 0;
const OWNER: u8 = 1;
const NAMED_USER: u8 = 2;
const OWNING_GROUP: u8 = 4;
const NAMED_GROUP: u8 = 8;
const MASK: u8 = 16;
const OTHER: u8 = 32;

/// The word with which an entry begins in the text, and the tags that the word stands for.
struct Class {
    word: &'static str,
    tag_without_id: u8,
    /// [`NO_TAG`] if such an entry cannot have an id.
    tag_with_id: u8,
}

const CLASSES: [Class; 4] = [
    Class { word: "user", tag_without_id: OWNER, tag_with_id: NAMED_USER },
    Class { word: "group", tag_without_id: OWNING_GROUP, tag_with_id: NAMED_GROUP },
    Class { word: "mask", tag_without_id: MASK, tag_with_id: NO_TAG },
    Class { word: "other", tag_without_id: OTHER, tag_with_id: NO_TAG },
];

struct Entry {
    tag: u8,
    permissions: u8,
    id: u32,
}

impl Entry {
    /// The tag and the permissions fit into their low bytes.
    fn encode(&self) -> [u8; ENTRY_BYTES] {
        let id = self.id.to_le_bytes();
        [self.tag, 0, self.permissions, 0, id[0], id[1], id[2], id[3]]
    }
}

/// The text of a stored list, with users and groups as numbers. The file system has checked the list when it was
/// stored. `None`: the list is too short, or has an unknown tag.
pub fn text(list: &[u8]) -> Option<Vec<u8>> {
    let mut text = String::new();
    let (entries, _) = list.get(VERSION.len()..)?.as_chunks::<ENTRY_BYTES>();
    for &[tag, _, permissions, _, id @ ..] in entries {
        let class = CLASSES.iter().find(|class| class.tag_without_id == tag || class.tag_with_id == tag)?;
        let id = u32::from_le_bytes(id);
        let who = if tag == class.tag_without_id { String::new() } else { id.to_string() };
        let letters: String =
            PERMISSIONS.iter().map(|(bit, letter)| if permissions & bit != 0 { *letter } else { '-' }).collect();
        text.push_str(&format!("{}:{who}:{letters}\n", class.word));
    }
    Some(text.into_bytes())
}

/// Parses the text of lists, and looks up the users and groups that they name on this machine.
#[derive(Default)]
pub struct AclParser {
    /// The ids that were looked up, by the word of the class and the name.
    ids: HashMap<(&'static str, String), u32>,
}

impl AclParser {
    pub fn parse(&mut self, text: &[u8]) -> Result<Vec<u8>> {
        let mut entries = Vec::new();
        for line in String::from_utf8_lossy(text).split(['\n', ',']) {
            let without_comment = line.split('#').next().unwrap_or_default().trim();
            if !without_comment.is_empty() {
                entries.push(self.parse_entry(without_comment)?);
            }
        }

        // Linux requires a mask in a list with named users or groups. If the mask is missing, add it as setfacl does:
        // with all permissions of the entries that the mask limits.
        let has_named = entries.iter().any(|entry| matches!(entry.tag, NAMED_USER | NAMED_GROUP));
        let has_mask = entries.iter().any(|entry| entry.tag == MASK);
        if has_named && !has_mask {
            let masked = entries.iter().filter(|entry| matches!(entry.tag, NAMED_USER | OWNING_GROUP | NAMED_GROUP));
            let permissions = masked.fold(0, |all, entry| all | entry.permissions);
            entries.push(Entry { tag: MASK, permissions, id: NO_ID });
        }

        // Linux requires the entries in the order of their tags.
        entries.sort_by_key(|entry| entry.tag);
        Ok(VERSION.into_iter().chain(entries.iter().flat_map(Entry::encode)).collect())
    }

    /// GNU tar writes `user:ann:rw-`. bsdtar appends the id, as in `user:ann:rw-:1000`. An entry without `who` may be
    /// `other:r--`.
    fn parse_entry(&mut self, line: &str) -> Result<Entry> {
        let invalid = || format!("its ACL has the invalid entry {line:?}");
        let parts: Vec<&str> = line.split(':').collect();
        let (word, who, letters) = match parts[..] {
            [word, letters] => (word, "", letters),
            [word, who, letters] => (word, who, letters),
            [word, _name, letters, id] => (word, id, letters),
            _ => return Err(invalid()),
        };

        // The word may be abbreviated to its first letter.
        let class = CLASSES.iter().find(|class| class.word == word || class.word[..1] == *word).ok_or_else(invalid)?;
        let permissions = PERMISSIONS.iter().filter(|(_, letter)| letters.contains(*letter)).map(|(bit, _)| bit).sum();
        if who.is_empty() {
            return Ok(Entry { tag: class.tag_without_id, permissions, id: NO_ID });
        }
        if class.tag_with_id == NO_TAG {
            return Err(invalid());
        }

        let id = match number(who.as_bytes()) {
            Some(id) => u32::try_from(id).map_err(|_| invalid())?,
            None => self.look_up(class.word, who)?,
        };
        Ok(Entry { tag: class.tag_with_id, permissions, id })
    }

    fn look_up(&mut self, class: &'static str, name: &str) -> Result<u32> {
        if let Some(id) = self.ids.get(&(class, name.to_owned())) {
            return Ok(*id);
        }
        let database = if class == "user" { "passwd" } else { "group" };
        let id = getent_id(database, name).ok_or_else(|| {
            format!("its ACL names the {class} {name:?}, which this machine does not know; restore it on a machine that does")
        })?;
        self.ids.insert((class, name.to_owned()), id);
        Ok(id)
    }
}

/// A statically linked program cannot look up the users of a directory service such as LDAP by itself, but getent(1)
/// can.
fn getent_id(database: &str, name: &str) -> Option<u32> {
    let output = Command::new("getent").args(["--", database, name]).output().ok()?;
    // The line begins with `NAME:PASSWORD:ID:`.
    let digits = output.stdout.split(|byte| *byte == b':').nth(2)?;
    number(digits)?.try_into().ok()
}
