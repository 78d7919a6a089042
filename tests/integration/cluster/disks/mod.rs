//! Disks that are damaged, full or slow, and files that are worn.

mod ageing;
mod damage;
mod full;
mod slow;
