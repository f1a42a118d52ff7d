//! The fake Kubernetes API server.

pub(crate) use understudy_testkit::FakeApi;
