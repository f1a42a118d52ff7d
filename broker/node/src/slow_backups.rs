//! Names slow backups in the log and for the status. The rule is in [`Primary::check_pace`](understudy_replication::Primary).

use understudy_record::ReplicaName;

use crate::{Node, Role};

impl Node {
    pub(crate) fn check_slow_backups(&mut self) {
        let Role::Primary(role) = &mut self.role else { return };
        role.primary.check_pace(self.now, &mut role.outputs);
        let slow: Vec<ReplicaName> = role.primary.slow_backups().map(|backup| backup.name.clone()).collect();
        let before = self.shared.slow_backups();
        for name in slow.iter().filter(|name| !before.contains(name)) {
            tracing::warn!(
                "backup {name} is slow and delays confirms; it leaves the in-sync set when minInSync allows: check its disk, CPU \
                 and network"
            );
        }
        for name in before.iter().filter(|name| !slow.contains(name)) {
            tracing::info!("backup {name} no longer counts as slow");
        }
        self.shared.set_slow_backups(slow);
    }
}
