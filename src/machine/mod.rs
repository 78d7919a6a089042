//! What keelfs does on this machine: it supervises processes and mounts, works with systemd and container engines, and
//! keeps the machine's settings and certificates.
//!
//! The command line parses arguments, calls this module, and prints the result. So this module knows neither the parser
//! nor `--json`. It shows only warnings and progress, through `console`. Each layer uses only itself and the layers
//! above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `error` `console` | errors with an exit code; warnings and progress |
//! | 2 | `process` `settings` | this process, its log and its children; the files that describe the machine's node |
//! | 3 | `remote` `lock` `mounted_path` | the connection to a cluster; the command that `keelfs lock` supervises; where a local path is in a cluster |
//! | 4 | `host` `files` | fstab, units, containers, and the processes that use a mount; updating and syncing files through a mount |
//! | 5 | `mount` `keys` | mount points, and the process of a mount; the CA and its invitations |
//! | 6 | `node` `cluster` `turn` | how the machine's node joins and runs; a whole cluster on this machine; when the node may stop |
//! | 7 | `setup` `remount` `systemd` | procedures that compose the others; what the units of the package run |
//! | 8 | `backup` `nightly` `check` `doctor` | one archive; the nightly backup; the comparison of the replicas; the checks of this machine |

pub mod backup;
pub mod check;
pub mod cluster;
pub mod console;
pub mod doctor;
pub mod error;
pub mod files;
pub mod host;
pub mod keys;
pub mod lock;
pub mod mount;
pub mod mounted_path;
pub mod nightly;
pub mod node;
pub mod process;
pub mod remote;
pub mod remount;
pub mod settings;
pub mod setup;
pub mod systemd;
pub mod turn;
