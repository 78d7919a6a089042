//! Disks that are damaged or full, and files that are worn.

mod ageing;
mod damage;
mod full;
