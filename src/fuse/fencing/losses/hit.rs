//! Lists the running processes of the programs that have lost changes, so that somebody can restart them.

use super::records::Losses;
use crate::callers::process::Process;
use crate::callers::program::Program;
use crate::fencing::loss_record::Loss;
use keelfs_base::proc;

impl Losses {
    /// A process may be listed several times. This reads `/proc`, and so may block.
    pub fn hit_processes(&self) -> Vec<Process> {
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

    fn mark_writers_ended(&self, loss: &Loss) {
        for known in &mut self.record.lock().losses {
            if known.is_same_as(loss) {
                known.have_writers_ended = true;
            }
        }
    }
}

/// For each running process of the loss's writers, the process with which its program began. If that first process has
/// exited, the running process stands in for it.
fn running_writers(loss: &Loss) -> Vec<Process> {
    // `sid_of` returns 0 if it cannot find out the SID.
    let is_writer_sid = |sid| sid != 0 && loss.writers.sids.contains(&sid);
    let members = proc::processes().filter(|pid| is_writer_sid(proc::sid_of(*pid))).filter_map(Process::read);
    let mut writers = Vec::new();
    for member in members.filter(|member| !member.is_zombie) {
        let program = Program::of_thread(member.pid);
        // SIDs are reused, so a matching SID is not enough.
        if let Some(first) = program.first_process()
            && loss.may_have_hit(&program)
        {
            writers.push(if first.is_zombie { member } else { first.clone() });
        }
    }
    writers
}
