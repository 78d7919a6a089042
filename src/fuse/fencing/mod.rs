//! Who has lost a lock or queued changes, and must therefore change nothing.
//!
//! This module keeps the records. [`operations::fencing`](crate::operations::fencing) applies them to requests.
//!
//! | module | records |
//! |---|---|
//! | `holders` | the processes that rely on each lock |
//! | `open_files` | who has opened or mapped each file |
//! | `losses` `loss_record` `queue_note` | the programs whose queued changes were lost, also by an earlier mount |
//! | `refused` | the processes that have lately got an error because of a loss |

pub mod holders;
pub mod loss_record;
pub mod losses;
pub mod open_files;
pub mod queue_note;
pub mod refused;
