//! A model of the kernel (docs/kernel.md) drives the real [`KernelInode`](super::KernelInode). A search tries all
//! orders of its steps, and looks for a call that uses an old value.
//!
//! The inode has one *value* that only grows: its size, the bytes that were cut off, or the number of changes of its
//! owner, its ACL or its times. Two threads use the inode. With all rules, the search finds nothing. Without any one
//! rule, it finds a wrong result, and prints the steps that lead there. Whoever changes a rule should try the change
//! here first.
//!
//! | module | contents |
//! |---|---|
//! | [`rules`] | the rules of the mount, and the settings in which they must hold |
//! | [`kernel`] | the kernel's copy, and the threads that use it |
//! | [`world`] | the steps, with the mount's calls of the real type and the assumptions about time |
//! | [`search`] | the search, and which worlds count as the same |
//!
//! Caveat: the real type has known [gaps](rules::Gap), which V13 allows. The model closes each gap in the settings
//! that it affects, and a test shows the wrong result that the mount can still give.
//!
//! Absent: links, and files that shrink and grow in turn. The test of real mounts covers them.

mod kernel;
mod rules;
mod search;
mod world;

use rules::{RULES, SETTINGS, Setting};
use search::search;

#[test]
fn no_call_uses_an_old_value() {
    for setting in SETTINGS {
        match search(setting, None) {
            Ok(worlds) => println!("{setting:?}: no wrong result in {worlds} worlds"),
            Err(steps) => panic!("a wrong result with all rules, in {setting:?}:\n{steps}"),
        }
    }
}

#[test]
fn every_rule_is_needed() {
    for (rule, setting) in RULES {
        match search(setting, Some(rule)) {
            Ok(_) => panic!("no wrong result without {rule:?}, in {setting:?}"),
            Err(steps) => println!("without {rule:?}, in {setting:?}:\n{steps}"),
        }
    }
}

/// When the real type closes a gap, this test fails: remove the gap from the model and from docs/kernel.md.
#[test]
fn the_known_gaps_still_exist() {
    for setting in SETTINGS {
        let Some(gap) = setting.closes else { continue };
        match search(Setting { closes: None, ..setting }, None) {
            Ok(_) => panic!("no wrong result through {gap:?}"),
            Err(steps) => println!("through {gap:?}:\n{steps}"),
        }
    }
}
