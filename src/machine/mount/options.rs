//! The options of a mount, with the defaults for this user.

use crate::error::{ExitError, ExitResult};
use keelfs_fuse::{BadOption, MountOptions};

/// Parses the arguments of `-o` for a mount beside a node.
pub fn mount_options(argv: &[String]) -> ExitResult<MountOptions> {
    let mut options = defaults();
    options.take(&keelfs_fuse::split(&argv.join(","))).map_err(bad_option)?;
    Ok(options)
}

pub fn defaults() -> MountOptions {
    MountOptions { allow_other: rustix::process::geteuid().is_root(), ..MountOptions::default() }
}

pub fn bad_option(option: BadOption) -> ExitError {
    ExitError::usage(option.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_node::Exit;

    #[test]
    fn a_bad_option_is_a_usage_error() {
        let refused = mount_options(&["rw", "alow_other"].map(String::from)).unwrap_err();
        assert_eq!(refused.exit, Exit::Usage);
        assert!(refused.message.contains("alow_other"), "{refused}");
    }
}
