//! The mount options that suit every machine of a cluster, such as `write-behind`.
//!
//! A container that moves between machines relies on these *shared* options. So an invitation carries them, and
//! `keelfs setup -o` can add them to a machine that is set up already. Neither overrides a choice of that machine.
//!
//! All other options stay on their machine, because they name its addresses, files or memory, or grant rights there.

use crate::host::fstab;
use keelfs_fuse::MountOptions;

/// The names in one row make the same choice.
const SHARED: [&[&str]; 11] = [
    &["write-behind"],
    &["consistency"],
    &["timeout"],
    &["hard", "soft"],
    &["restart", "norestart"],
    &["snapshots"],
    &["notify"],
    &["pages"],
    &["ro_attributes"],
    &["exec", "noexec"],
    &["symfollow", "nosymfollow"],
];

/// A client mounts through `/etc/fstab`, which the administrator may have edited since the setup.
pub fn of_this_machine(of_settings: &[String]) -> Vec<String> {
    let line = fstab::lines_of_client().into_iter().min_by_key(|line| line.has("noauto"));
    keelfs_fuse::split(&line.map_or_else(|| of_settings.join(","), |line| line.options))
}

pub fn shared(options: &[String]) -> Vec<String> {
    options.iter().filter(|option| row_of(option).is_some()).cloned().collect()
}

/// The shared options of `wanted` about which `own` has made no choice.
pub fn addable(own: &[String], wanted: &[String]) -> Vec<String> {
    let own = keelfs_fuse::split(&own.join(","));
    let is_open = |option: &String| own.iter().all(|chosen| row_of(chosen) != row_of(option));
    // Options of different rows can conflict too, such as `sync` and `write-behind`. The parser knows which do.
    let fits = |option: &String| {
        let together: Vec<_> = own.iter().chain([option]).collect();
        MountOptions::default().take_known(&together).is_ok()
    };
    shared(wanted).into_iter().filter(is_open).filter(fits).collect()
}

fn row_of(option: &str) -> Option<usize> {
    let name = option.split_once('=').map_or(option, |(name, _)| name);
    SHARED.iter().position(|names| names.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_choices_of_a_machine_stay() {
        let added = |own, wanted| addable(&keelfs_fuse::split(own), &keelfs_fuse::split(wanted)).join(",");
        let wanted = "write-behind=15s,snapshots=off,restart,allow_suid,metrics=127.0.0.1:9710";
        assert_eq!(added("tls=/keys", wanted), "write-behind=15s,snapshots=off,restart");
        assert_eq!(added("write-behind,snapshots=all", wanted), "restart");
        assert_eq!(added("consistency=local,norestart", wanted), "snapshots=off");
    }
}
