//! Archives of all formats stay readable, and no damage passes.

use super::header::{BLOCK_BYTES, Header, SIZE};
use super::*;
use keelfs_fs::Timestamp;
use std::io::{Cursor, Read};

/// Both are backups of a directory with the file `holes`, which has `first` at 0 and `second` at 10,000, and a second
/// name.
const FORMATS: [&[u8]; 2] = [include_bytes!("format-1.tar.gz"), include_bytes!("format-2.tar.gz")];

fn read(archive: impl Read + Send + 'static) -> Result<Vec<String>, String> {
    let (mut reader, mut items) = (Reader::open(Box::new(archive))?, Vec::new());
    while let Some(item) = reader.next_item()? {
        items.push(match item {
            Item::Member(member, _) => member.path.escape_ascii().to_string(),
            Item::Data { offset, bytes } => format!("{offset} {}", bytes.escape_ascii()),
        });
    }
    Ok(items)
}

#[test]
fn all_formats_are_read_and_any_changed_byte_is_found() {
    for compressed in FORMATS {
        assert_eq!(read(compressed).unwrap(), ["", "holes", "0 first", "10000 second", "link"]);
        let mut archive = Vec::new();
        compression::decoded(Box::new(compressed)).unwrap().read_to_end(&mut archive).unwrap();
        // Only zeros follow the end.
        let end = archive.iter().rposition(|byte| *byte != 0).unwrap();
        for at in 0..=end {
            let mut damaged = archive.clone();
            damaged[at] ^= 2;
            assert!(read(Cursor::new(damaged)).is_err(), "byte {at}");
            assert!(read(Cursor::new(archive[..at].to_vec())).is_err(), "{at} bytes");
        }
    }
}

#[test]
fn a_huge_header_is_refused_before_it_is_read() {
    for flag in *b"xgLK" {
        let mut header = Header::new(flag);
        header.set_number(SIZE, 900 << 20);
        let refused = read(Cursor::new(header.sealed()).chain(Cursor::new([b'1'; BLOCK_BYTES]))).unwrap_err();
        assert!(refused.contains("the limit is"), "{refused}");
    }
}

#[test]
fn a_huge_window_of_zstd_is_not_called_damage() {
    // The magic number, no flags, and a window of 2^41 bytes.
    let frame = [0x28, 0xb5, 0x2f, 0xfd, 0, 0xf8, 1, 0, 0];
    let refused = read(Cursor::new(frame)).unwrap_err();
    assert!(refused.starts_with("its decompression needs too much memory"), "{refused}");
}

#[test]
fn a_size_that_no_file_can_have_is_refused() {
    let start = Start {
        format: FORMAT,
        cluster: uuid::Uuid::nil(),
        path: "/".into(),
        entry: 1,
        since: None,
        of_snapshot: false,
        snapshot_has_expiring: false,
        of_disk: false,
        schedules: Vec::new(),
    };
    let mut archive = Vec::new();
    let (mut writer, time) = (Writer::new(&mut archive, &start).unwrap(), Timestamp::default());
    let (path, kind) = (b"file".to_vec(), MemberKind::File(Content { size: 1 << 62, segments: None }));
    writer
        .member(&Member { path, kind, mode: 0, uid: 0, gid: 0, atime: time, mtime: time, xattrs: Vec::new() })
        .unwrap();
    writer.finish().unwrap();
    assert!(read(Cursor::new(archive)).unwrap_err().contains("a file can have"));
}
