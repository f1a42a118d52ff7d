//! The process's Tokio runtimes. A runtime polls its ready tasks in turn, so thousands of busy clients would delay every other
//! task on theirs by seconds. Clients and links therefore never share one with the Lease's renewal, gRPC or
//! health checks.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::amqp::ClientRuntimes;
use crate::core_thread;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Runtimes {
    main: Runtime,
    listeners: Runtime,
    links: Runtime,
    io: Option<Runtime>,
    core: Arc<Runtime>,
}

impl Runtimes {
    pub(crate) fn start(io_threads: usize) -> io::Result<Self> {
        let start_io = || Builder::new_multi_thread().worker_threads(io_threads).thread_name("io").enable_all().build();
        Ok(Self {
            main: Builder::new_multi_thread().thread_name("main").enable_all().build()?,
            listeners: Builder::new_multi_thread().thread_name("listener").enable_all().build()?,
            links: Builder::new_multi_thread().thread_name("link").enable_all().build()?,
            io: (io_threads > 0).then(start_io).transpose()?,
            core: Arc::new(core_thread::runtime()?),
        })
    }

    /// Runs everything that has no other runtime.
    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.main.block_on(future)
    }

    pub(crate) fn for_clients(&self) -> ClientRuntimes {
        let [listeners, open, links] =
            [&self.listeners, self.io.as_ref().unwrap_or(&self.core), &self.links].map(|it| it.handle().clone());
        ClientRuntimes { listeners, open, links }
    }

    /// For the core thread to drive.
    pub(crate) fn core(&self) -> Arc<Runtime> {
        self.core.clone()
    }

    /// The order matters, because a connection that has moved may still use the timers of its first runtime.
    pub(crate) fn shut_down(self) {
        Arc::into_inner(self.core).into_iter().for_each(Runtime::shutdown_background);
        let others = self.io.into_iter().chain([self.links, self.listeners, self.main]);
        others.for_each(|runtime| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
    }
}
