//! Describes the in-sync set to the core, for the `amq.failover` exchange.

use understudy_core::{Membership, Outputs};
use understudy_replication::Primary;

use crate::context::Context;

/// Call it after the promotion, and after each change of the in-sync set.
pub(super) fn announce(replication: &Primary, out: &mut Outputs, cx: &mut Context) {
    let mut names: Vec<_> = replication.in_force().iter().map(|member| &member.name).collect();
    names.sort_by_key(|name| (**name != cx.me.name, *name));
    let hosts = |tls| names.iter().filter_map(|name| cx.io.client_address_of(name, tls)).collect();
    let membership = Membership {
        epoch: replication.epoch().0,
        primary: cx.me.name.to_string(),
        in_sync: names.iter().map(ToString::to_string).collect(),
        hosts: hosts(false),
        tls_hosts: hosts(true),
    };
    cx.core.announce(membership, out);
}
