//! Checks that a repeated declaration matches the queue or exchange that exists.

use understudy_protocol::FieldTable;
use understudy_record::{ExchangeSpec, QueueSpec};

use crate::arguments::{self, ALTERNATE_EXCHANGE, REPLICATE, assert_same};
use crate::error::Failure;
use crate::primary::methods::deduplication::assert_same_deduplication;

pub(crate) fn assert_same_exchange(
    wanted: &ExchangeSpec,
    table: &FieldTable,
    current: &ExchangeSpec,
    object: &str,
) -> Result<(), Failure> {
    let [wanted_type, current_type] = [wanted, current].map(|it| it.kind.declaration(&it.arguments).0);
    assert_same("type", wanted_type, current_type, object)?;
    assert_same("durable", text(wanted.durable), text(current.durable), object)?;
    assert_same("auto_delete", text(wanted.auto_delete), text(current.auto_delete), object)?;
    assert_same("internal", text(wanted.internal), text(current.internal), object)?;
    let deduplicates = current.deduplicates;
    let current = arguments::decode(&current.arguments).unwrap_or_default();
    assert_same_deduplication((wanted.deduplicates, table), (deduplicates, &current), object)?;
    arguments::assert_equivalent(REPLICATE, table, &current, object)?;
    arguments::assert_equivalent(ALTERNATE_EXCHANGE, table, &current, object)
}

pub(crate) fn assert_same_queue(
    wanted: &QueueSpec,
    table: &FieldTable,
    current: &QueueSpec,
    object: &str,
) -> Result<(), Failure> {
    assert_same("durable", text(wanted.durable), text(current.durable), object)?;
    assert_same("auto_delete", text(wanted.auto_delete), text(current.auto_delete), object)?;
    let deduplicates = current.deduplicates;
    let current = arguments::decode(&current.arguments).unwrap_or_default();
    assert_same_deduplication((wanted.deduplicates, table), (deduplicates, &current), object)?;
    arguments::assert_equivalent(REPLICATE, table, &current, object)?;
    arguments::assert_queue_equivalent(table, &current, object)
}

fn text(flag: bool) -> &'static str {
    if flag { "true" } else { "false" }
}
