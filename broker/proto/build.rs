//! Generates the gRPC code. The compiler for the .proto is a Rust crate: no protoc is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let descriptors = protox::compile(
        [
            "proto/understudy.proto",
            "proto/management.proto",
            "proto/catalog.proto",
            "proto/transfers.proto",
            "proto/fragments.proto",
            "proto/backups.proto",
            "proto/statistics.proto",
            "proto/repairs.proto",
            "proto/backlog_runs.proto",
        ],
        ["proto"],
    )?;
    tonic_prost_build::configure().bytes(".").codec_path("crate::codec::ReservingCodec").compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
