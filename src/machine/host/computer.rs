//! Identifies the computer on which this process runs, by facts that a copy of its disks does not contain.
//!
//! A cloned machine has the same host name, machine id, certificate and files as its original, and a new boot id, just
//! like the original after a reboot. Only the hardware differs. Containers have the identity of their host.

use rustix::fs::{CWD, Mode, OFlags, openat};
use rustix::mount::{OpenTreeFlags, open_tree};
use std::fs::{self, File};
use std::path::Path;

/// Where the firmware gives the id of a PC or a virtual machine, and that of a board such as the Raspberry Pi.
const FIRMWARE_IDS: [&str; 2] = ["/sys/class/dmi/id/product_uuid", "/sys/firmware/devicetree/base/serial-number"];
const INTERFACES: &str = "/sys/class/net";
/// `NET_ADDR_PERM`: the address comes from the hardware, and is neither random nor configured.
const PERMANENT: &str = "0";

/// A line of text that no other running kernel has. If the hardware identifies itself, each boot has the same text.
pub fn identity() -> Option<String> {
    hardware().or_else(boot_of_kernel)
}

/// Both parts are needed: some vendors give all their boards one id, and some hypervisors give all guests one address.
fn hardware() -> Option<String> {
    let firmware = FIRMWARE_IDS.iter().find_map(value_in)?;
    let interfaces = fs::read_dir(INTERFACES).ok()?.flatten();
    let mut addresses: Vec<String> = interfaces.filter_map(|entry| permanent_address(&entry.path())).collect();
    addresses.sort();
    (!addresses.is_empty()).then(|| format!("{firmware} {}", addresses.join(" ")))
}

fn permanent_address(interface: &Path) -> Option<String> {
    let is_hardware = interface.join("device").exists();
    let is_permanent = value_in(interface.join("addr_assign_type"))? == PERMANENT;
    value_in(interface.join("address")).filter(|_| is_hardware && is_permanent)
}

/// Some containers mount a boot id of their own over that of the kernel. A clone of `/proc` lacks that mount.
fn boot_of_kernel() -> Option<String> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let uncovered = open_tree(CWD, "/proc", flags).ok()?;
    let file = openat(uncovered, "sys/kernel/random/boot_id", OFlags::CLOEXEC, Mode::empty()).ok()?;
    value_of(&std::io::read_to_string(File::from(file)).ok()?)
}

fn value_in(file: impl AsRef<Path>) -> Option<String> {
    value_of(&fs::read_to_string(file).ok()?)
}

/// sysfs ends a value with a newline, and the device tree with a null byte. `None`: the value is empty.
fn value_of(text: &str) -> Option<String> {
    let value = text.trim_end_matches(['\n', '\0']);
    (!value.is_empty()).then(|| value.into())
}
