//! One module for each command or family of commands. They do not import each other.

pub(crate) mod admin;
pub(crate) mod completion;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod gateway;
pub(crate) mod logs;
pub(crate) mod overrides;
pub(crate) mod perf;
pub(crate) mod rabbitmq_tools;
pub(crate) mod report;
pub(crate) mod standalone;
pub(crate) mod status;
pub(crate) mod switchover;
