//! Rebuilds the crate when a file of the embedded console changes.

fn main() {
    println!("cargo:rerun-if-changed=console");
}
