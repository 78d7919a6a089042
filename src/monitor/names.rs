//! The names of the metrics that keelfs reads itself.
//!
//! A misspelt name would cause no error: the fact would only seem unknown, as with a node of an earlier release. So
//! `metrics`, which writes a name, and `health`, which reads it, use the same constant.
//!
//! A metric that only Prometheus reads needs no constant. A released name never changes.

// The node itself.
pub const CRASHES: &str = "keelfs_crashes";
pub const MOUNT_DOWN: &str = "keelfs_mount_down";
pub const DATA_MISSING: &str = "keelfs_data_missing";
pub const DISK_UNUSABLE: &str = "keelfs_disk_unusable";
pub const DISK_HANGS: &str = "keelfs_disk_hangs";
pub const DISK_SIZE_BYTES: &str = "keelfs_disk_size_bytes";
pub const SCRUB_ENDED_TIMESTAMP_SECONDS: &str = "keelfs_scrub_ended_timestamp_seconds";
pub const STATE_FORMAT: &str = "keelfs_state_format";
pub const STATE_FORMAT_HELD: &str = "keelfs_state_format_held";
pub const STATE_FORMAT_SUPPORTED: &str = "keelfs_state_format_supported";
pub const WITNESS_KEPT_BYTES: &str = "keelfs_witness_kept_bytes";

// Its work.
pub const REQUEST_DURATION_SECONDS: &str = "keelfs_request_duration_seconds";
pub const WRITTEN_BYTES: &str = "keelfs_written_bytes";
pub const READ_BYTES: &str = "keelfs_read_bytes";

// Its certificates.
pub const KEYS_AUTHORITIES: &str = "keelfs_keys_authorities";
pub const KEYS_AUTHORITIES_HASH: &str = "keelfs_keys_authorities_hash";
pub const KEYS_REVOKED: &str = "keelfs_keys_revoked";
pub const KEYS_REVOKED_HASH: &str = "keelfs_keys_revoked_hash";
pub const KEYS_RELOAD_FAILED: &str = "keelfs_keys_reload_failed";
pub const KEYS_EXPIRY_TIMESTAMP_SECONDS: &str = "keelfs_keys_expiry_timestamp_seconds";
pub const KEYS_INVITED_EXPIRY_TIMESTAMP_SECONDS: &str = "keelfs_keys_invited_expiry_timestamp_seconds";

// Each member.
pub const MEMBER_READY: &str = "keelfs_member_ready";
pub const MEMBER_SHUTTING_DOWN: &str = "keelfs_member_shutting_down";
pub const MEMBER_SILENT_SECONDS: &str = "keelfs_member_silent_seconds";
pub const LINK_DOWN_SECONDS: &str = "keelfs_link_down_seconds";
pub const WITNESS: &str = "keelfs_witness";
pub const CATCH_UP_BYTES: &str = "keelfs_catch_up_bytes";
pub const CATCH_UP_REMAINING_BYTES: &str = "keelfs_catch_up_remaining_bytes";
pub const CATCH_UP_REMAINING_SECONDS: &str = "keelfs_catch_up_remaining_seconds";

// The tree and its clients.
pub const FILES: &str = "keelfs_files";
pub const FILE_BYTES: &str = "keelfs_file_bytes";
pub const EXTENTS: &str = "keelfs_extents";
pub const QUOTA_FULLEST_RATIO: &str = "keelfs_quota_fullest_ratio";
pub const SESSIONS: &str = "keelfs_sessions";
pub const FAR_NODE_DELAY_SECONDS: &str = "keelfs_far_node_delay_seconds";
pub const FAR_CLIENT_DELAY_SECONDS: &str = "keelfs_far_client_delay_seconds";
pub const FAR_CLIENT_SESSION: &str = "keelfs_far_client_session";
pub const LOSSES: &str = "keelfs_losses";
pub const FENCED_PROGRAMS: &str = "keelfs_fenced_programs";
pub const STRANDED_PROGRAMS: &str = "keelfs_stranded_programs";
pub const RESTARTED_PROGRAMS: &str = "keelfs_restarted_programs";

// Snapshots of the tree.
pub const TREE_SNAPSHOTS: &str = "keelfs_tree_snapshots";
pub const TREE_SNAPSHOTS_DISK_BYTES: &str = "keelfs_tree_snapshots_disk_bytes";
pub const TREE_SNAPSHOTS_MEMORY_BYTES: &str = "keelfs_tree_snapshots_memory_bytes";
pub const TREE_SNAPSHOT_NEWEST_TIMESTAMP_SECONDS: &str = "keelfs_tree_snapshot_newest_timestamp_seconds";
pub const TREE_SNAPSHOT_MANUAL_TIMESTAMP_SECONDS: &str = "keelfs_tree_snapshot_manual_timestamp_seconds";
pub const TREE_SNAPSHOT_DISK_BYTES: &str = "keelfs_tree_snapshot_disk_bytes";
pub const TREE_SNAPSHOT_SCHEDULE_FAILING: &str = "keelfs_tree_snapshot_schedule_failing";

// Nightly backups.
pub const BACKUP_FAILED: &str = "keelfs_backup_failed";
pub const BACKUP_OVERDUE: &str = "keelfs_backup_overdue";
pub const BACKUP_TIMESTAMP_SECONDS: &str = "keelfs_backup_timestamp_seconds";
