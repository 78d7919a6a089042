//! Access control lists as acl(5) prints them, and in the format that Linux stores (`fs/commands/acl.rs`).

use super::record::number;
use super::types::Result;
use std::process::Command;

/// The word of an entry, and its tags without and with an id.
const TAGS: [(&str, u8, u8); 4] = [("user", 1, 2), ("group", 4, 8), ("mask", 16, 0), ("other", 32, 0)];
const BITS: [(u8, char); 3] = [(4, 'r'), (2, 'w'), (1, 'x')];
const VERSION: [u8; 4] = 2_u32.to_le_bytes();

/// AclParser stay numbers.
pub fn text(list: &[u8]) -> Option<Vec<u8>> {
    let mut text = String::new();
    for entry in list.get(VERSION.len()..)?.chunks_exact(8) {
        let [tag, _, bits, _, id @ ..] = entry else { return None };
        let (field, plain, _) = TAGS.iter().find(|(_, plain, named)| plain == tag || named == tag)?;
        let id = if plain == tag { String::new() } else { u32::from_le_bytes(id.try_into().ok()?).to_string() };
        let letters: String = BITS.iter().map(|(bit, letter)| if bits & bit != 0 { *letter } else { '-' }).collect();
        text.push_str(&format!("{field}:{id}:{letters}\n"));
    }
    Some(text.into_bytes())
}

/// The ids of the users and groups of this machine that were looked up.
#[derive(Default)]
pub struct AclParser(std::collections::HashMap<(&'static str, String), u32>);

impl AclParser {
    /// Parse a list. GNU tar writes names instead of ids; bsdtar adds the id as a fourth part.
    pub fn parse(&mut self, text: &[u8]) -> Result<Vec<u8>> {
        let text = String::from_utf8_lossy(text);
        let lines = text.split(['\n', ',']).filter_map(|line| line.split('#').next()).map(str::trim);
        let mut entries =
            lines.filter(|line| !line.is_empty()).map(|line| self.entry(line)).collect::<Result<Vec<_>>>()?;
        // As setfacl does: Linux requires a mask beside named users and groups.
        if entries.iter().any(|entry| matches!(entry[0], 2 | 8)) && entries.iter().all(|entry| entry[0] != 16) {
            let bits = entries.iter().filter(|entry| matches!(entry[0], 2..=8)).fold(0, |bits, entry| bits | entry[2]);
            entries.push([16, 0, bits, 0, 0xff, 0xff, 0xff, 0xff]);
        }
        entries.sort_by_key(|entry| entry[0]);
        Ok([&VERSION[..], entries.as_flattened()].concat())
    }

    fn entry(&mut self, line: &str) -> Result<[u8; 8]> {
        let invalid = || format!("its ACL has the invalid entry {line:?}");
        let parts: Vec<&str> = line.split(':').collect();
        let (field, who, letters) = match parts[..] {
            [field, letters] => (field, "", letters),
            [field, who, letters] | [field, _, letters, who] => (field, who, letters),
            _ => return Err(invalid()),
        };
        let (field, plain, named) =
            *TAGS.iter().find(|tag| tag.0 == field || tag.0[..1] == *field).ok_or_else(invalid)?;
        let (tag, id) = match number(who.as_bytes()) {
            _ if who.is_empty() => (plain, u32::MAX),
            _ if named == 0 => return Err(invalid()),
            Some(id) => (named, u32::try_from(id).map_err(|_| invalid())?),
            None => (named, self.look_up(field, who)?),
        };
        let bits = BITS.iter().filter(|(_, letter)| letters.contains(*letter)).map(|(bit, _)| bit).sum();
        let [a, b, c, d] = id.to_le_bytes();
        Ok([tag, 0, bits, 0, a, b, c, d])
    }

    /// With getent(1), which also knows the users of a directory service if this program is linked statically.
    fn look_up(&mut self, field: &'static str, name: &str) -> Result<u32> {
        if let Some(id) = self.0.get(&(field, name.to_owned())) {
            return Ok(*id);
        }
        let found =
            Command::new("getent").args(["--", if field == "user" { "passwd" } else { "group" }, name]).output();
        let id = found.ok().and_then(|found| number(found.stdout.split(|byte| *byte == b':').nth(2)?)?.try_into().ok());
        let id = id.ok_or_else(|| {
            format!("its ACL names the {field} {name:?}, which this machine does not know; restore it on a machine that does")
        })?;
        self.0.insert((field, name.to_owned()), id);
        Ok(id)
    }
}
