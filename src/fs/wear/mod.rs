//! Which data the leader should rewrite.
//!
//! Each write stays an extent in memory, and its body stays on the disks while one byte of it is used. So a file that is
//! appended to or overwritten *wears*. Nothing here is replicated: a wrong choice costs work or space, and never data.
//!
//! | file | question |
//! |---|---|
//! | `judge` | is this part of a file worth a rewrite? |
//! | `survey` | which parts must be judged again? |
//! | `relief` | which bodies free most on disks that are nearly full? |

mod judge;
mod relief;
mod survey;

pub use judge::{Judge, Room, Window, Worn};
pub use survey::Survey;
