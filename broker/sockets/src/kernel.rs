//! Socket options of Linux. Where they are missing, a socket appears empty and its buffers grow freely.

pub(crate) use system::{buffers, limit_unsent, lock_receive_buffer};

/// In bytes, including the kernel's overhead for each packet.
#[derive(Clone, Copy, Default)]
pub(crate) struct Buffers {
    pub(crate) receive_capacity: usize,
    pub(crate) unread: usize,
    pub(crate) unsent: usize,
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no library wraps SO_BUF_LOCK and SO_MEMINFO")]
mod system {
    use std::os::fd::AsRawFd;

    use libc::{c_int, socklen_t};
    use tokio::net::TcpStream;

    use super::Buffers;

    /// `SOCK_RCVBUF_LOCK` in `linux/socket.h`.
    const RECEIVE_LOCK: c_int = 2;

    /// Linux otherwise queues up to 4 MiB. Data in flight does not count, so a distant peer is not slowed down.
    const UNSENT_BYTES: c_int = 128 << 10;

    pub(crate) fn buffers(stream: &TcpStream) -> Buffers {
        let mut values = [0_u32; libc::SK_MEMINFO_WMEM_QUEUED as usize + 1];
        let (mut length, place) = (size_of_val(&values) as socklen_t, values.as_mut_ptr().cast());
        // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes to `place`.
        unsafe { libc::getsockopt(stream.as_raw_fd(), libc::SOL_SOCKET, libc::SO_MEMINFO, place, &raw mut length) };
        let value = |index: c_int| values[index as usize] as usize;
        Buffers {
            receive_capacity: value(libc::SK_MEMINFO_RCVBUF),
            unread: value(libc::SK_MEMINFO_RMEM_ALLOC),
            unsent: value(libc::SK_MEMINFO_WMEM_QUEUED),
        }
    }

    /// A locked buffer keeps its capacity. This needs Linux 5.15.
    pub(crate) fn lock_receive_buffer(stream: &TcpStream, is_locked: bool) {
        set(stream, libc::SOL_SOCKET, libc::SO_BUF_LOCK, if is_locked { RECEIVE_LOCK } else { 0 });
    }

    pub(crate) fn limit_unsent(stream: &TcpStream) {
        set(stream, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, UNSENT_BYTES);
    }

    fn set(stream: &TcpStream, level: c_int, option: c_int, value: c_int) {
        let (length, place) = (size_of_val(&value) as socklen_t, (&raw const value).cast());
        // SAFETY: the descriptor is open, and the kernel reads at most `length` bytes from `place`.
        unsafe { libc::setsockopt(stream.as_raw_fd(), level, option, place, length) };
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use tokio::net::TcpStream;

    use super::Buffers;

    pub(crate) fn buffers(_: &TcpStream) -> Buffers {
        Buffers::default()
    }

    pub(crate) fn lock_receive_buffer(_: &TcpStream, _: bool) {}

    pub(crate) fn limit_unsent(_: &TcpStream) {}
}
