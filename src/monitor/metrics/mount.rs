//! The metrics of a mount.

use super::process;
use super::text::text;
use keelfs_fuse::Activity;
use std::sync::Arc;

pub fn mount_metrics(activity: Arc<Activity>) -> String {
    text(move |writer| {
        process::write(writer)?;
        writer.histograms(
            "keelfs_fuse_request_duration_seconds",
            "Time to answer a request of the kernel, by its type",
            "operation",
            activity.requests(),
        )?;
        let write_behind = activity.write_behind();
        writer.gauge(
            "keelfs_borrowed_inodes",
            "Files and directories that are delegated to the mount",
            write_behind.borrowed_inodes as u64,
        )?;
        writer.gauge(
            "keelfs_queued_changes",
            "Completed changes that are not durable yet",
            write_behind.queued_changes as u64,
        )?;
        writer.gauge("keelfs_lost_changes", "Completed changes that may be lost", write_behind.lost_changes as u64)?;
        let help = "How often the mount had to return its delegations";
        writer.counter("keelfs_recalls", help, write_behind.recalls as f64)?;
        let help = "Changes that waited for the cluster despite write-behind, by reason";
        writer.counters("keelfs_synchronous_changes", help, "reason", write_behind.synchronous)?;
        writer.counters(
            "keelfs_fuse_failures",
            "Requests that failed because of the cluster, by error",
            "error",
            activity.failures(),
        )
    })
}
