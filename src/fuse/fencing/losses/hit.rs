//! Lists the running processes of the programs that have lost changes, so that somebody can restart them.
//!
//! With write-behind, the changes in the mount's queue are lost if its session ends. A [`Loss`] records when that
//! happened, and its *writers*: the programs that had changes in the queue.
//!
//! A [*program*](crate::callers::program) is a whole login, service or container, and so may have many processes. The
//! loss identifies these processes by their *SIDs*, the ids that setsid(2) assigns. So this file searches `/proc` for
//! the processes with those SIDs.

use super::records::Losses;
use crate::callers::process::Process;
use crate::callers::program::Program;
use crate::fencing::loss_record::Loss;
use keelfs_base::proc;

impl Losses {
    /// The running processes that stand for the programs with lost changes, as [`running_writers`] chooses them. A
    /// process may be listed several times. This reads `/proc`, and so may block.
    pub fn hit_processes(&self) -> Vec<Process> {
        // An earlier mount at this path may have left a file, its *marker*, with further losses.
        self.import_earlier_markers();
        let losses: Vec<Loss> =
            self.record.lock().losses.iter().filter(|loss| !loss.have_writers_ended).cloned().collect();
        let mut hit = Vec::new();
        for loss in losses {
            let writers = running_writers(&loss);
            if writers.is_empty() {
                self.mark_writers_ended(&loss);
            }
            hit.extend(writers);
        }
        hit
    }

    /// Mark a loss in the record, so that its writers are not searched for again. `loss` is a copy of that loss.
    fn mark_writers_ended(&self, loss: &Loss) {
        for known in &mut self.record.lock().losses {
            if known.is_same_as(loss) {
                known.have_writers_ended = true;
            }
        }
    }
}

/// For each running process of the loss's writers, the process with which its program began. If that first process has
/// exited, the running process stands in for it. This reads `/proc`, and so may block.
fn running_writers(loss: &Loss) -> Vec<Process> {
    // `sid_of` returns 0 if it cannot find out the SID, so 0 identifies no writer.
    let is_writer_sid = |sid| sid != 0 && loss.writers.sids.contains(&sid);
    let members = proc::processes().filter(|pid| is_writer_sid(proc::sid_of(*pid))).filter_map(Process::read);
    let mut writers = Vec::new();
    for member in members.filter(|member| !member.is_zombie) {
        let program = Program::of_thread(member.pid);
        // SIDs are reused, so a matching SID is not enough. `may_have_hit` also requires that the program existed at
        // the time of the loss.
        if let Some(first) = program.first_process()
            && loss.may_have_hit(&program)
        {
            writers.push(if first.is_zombie { member } else { first.clone() });
        }
    }
    writers
}
