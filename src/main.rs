//! The program `keelfs`. Its code is in the library, and begins at [`keelfs::cli::main`].

#[global_allocator]
static ALLOCATOR: keelfs_node::memory::Allocator = keelfs_node::memory::Allocator;

fn main() -> std::process::ExitCode {
    keelfs::cli::main()
}
