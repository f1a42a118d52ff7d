//! Makes jemalloc the global allocator of a program that contains `use understudy_allocator as _;`.
//!
//! Message bodies are allocated on connection threads and freed on the core thread. The C library's allocator retains memory
//! that is freed this way, so a memory alarm would not clear after the backlog is gone.
//!
//! The settings are in the source because `cargo install --git` ignores a repository's `.cargo/config.toml`.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns freed memory to the kernel within 300 ms. The `background_threads` feature enables the thread that does so.
const SETTINGS: &std::ffi::CStr = c"dirty_decay_ms:300,muzzy_decay_ms:0,narenas:4";

// SAFETY: jemalloc defines this symbol weakly, as `const char *`, for programs to override. The reference has that layout and
// points to the start of a static, NUL-terminated string.
#[expect(unsafe_code, reason = "jemalloc finds its settings by symbol name")]
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static MALLOC_CONF: &u8 = &SETTINGS.to_bytes_with_nul()[0];
