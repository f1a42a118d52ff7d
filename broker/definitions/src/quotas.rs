//! The change that sets a virtual host's quota.

use understudy_proto::Parameter;
use understudy_proto::admin_change::Change;
use understudy_record::Quota;

/// Without `bytes`, it removes the quota.
pub fn set_quota(vhost: String, quota: Quota, bytes: Option<u64>) -> Change {
    let (component, name) = (Quota::COMPONENT.to_owned(), quota.name().to_owned());
    let value: String = bytes.map(|bytes| bytes.to_string()).unwrap_or_default();
    Change::SetParameter(Parameter { vhost, component, name, value, resume: false })
}
