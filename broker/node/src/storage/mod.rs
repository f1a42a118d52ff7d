//! Work on the journal that may block, and therefore runs outside the core thread. The caller supplies the threads.

pub(crate) mod checkpoint_worker;
pub(crate) mod fork;
pub(crate) mod journal_worker;
pub(crate) mod log_reads;
pub(crate) mod recorded_sets;
pub(crate) mod recovery;
pub(crate) mod transfer_reads;
