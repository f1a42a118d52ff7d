//! Memory and disk alarms. Blocked clients, Kubernetes conditions and the CLI all show the same text for them.

/// The active alarms of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Alarms {
    pub memory: Option<Shortage>,
    pub disk: Option<Shortage>,
}

/// The figures of an alarm, in bytes. They date from its start or, for a disk, from the last time that the free space
/// crossed half the watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The memory in use, or the free disk space.
    pub bytes: u64,
    pub watermark: u64,
}

impl Shortage {
    /// For a disk alarm: whether the free space is less than half the watermark.
    pub fn is_below_half(self) -> bool {
        self.bytes < self.watermark / 2
    }
}

impl Alarms {
    pub fn any(self) -> bool {
        self.memory.is_some() || self.disk.is_some()
    }

    /// One sentence per alarm, such as `orders-1 is low on disk: 80 MB free, watermark 107 MB`.
    pub fn describe(self, replica: &str) -> Vec<String> {
        let memory = self.memory.map(|Shortage { bytes, watermark }| {
            format!("{replica} is low on memory: {} in use, watermark {}", megabytes(bytes), megabytes(watermark))
        });
        let disk = self.disk.map(|Shortage { bytes, watermark }| {
            format!("{replica} is low on disk: {} free, watermark {}", megabytes(bytes), megabytes(watermark))
        });
        memory.into_iter().chain(disk).collect()
    }
}

/// Rounds to whole megabytes, so that small changes do not alter the text. Amounts below 10 MB get one decimal.
fn megabytes(bytes: u64) -> String {
    const MEGABYTE: f64 = 1e6;
    let megabytes = bytes as f64 / MEGABYTE;
    if bytes == 0 || megabytes >= 10.0 { format!("{megabytes:.0} MB") } else { format!("{megabytes:.1} MB") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_names_the_replica_the_resource_and_both_figures() {
        let disk = Some(Shortage { bytes: 80_400_000, watermark: 107_374_182 });
        let memory = Some(Shortage { bytes: 901_000_000, watermark: 858_993_459 });
        let table: [(Alarms, &[&str]); 4] = [
            (Alarms { memory: None, disk: None }, &[]),
            (Alarms { memory: None, disk }, &["orders-1 is low on disk: 80 MB free, watermark 107 MB"]),
            (Alarms { memory, disk: None }, &["orders-1 is low on memory: 901 MB in use, watermark 859 MB"]),
            (
                Alarms { memory, disk },
                &[
                    "orders-1 is low on memory: 901 MB in use, watermark 859 MB",
                    "orders-1 is low on disk: 80 MB free, watermark 107 MB",
                ],
            ),
        ];
        for (alarms, expected) in table {
            assert_eq!(alarms.describe("orders-1"), expected);
            assert_eq!(alarms.any(), !expected.is_empty());
        }
    }

    #[test]
    fn small_amounts_have_one_decimal() {
        let table = [(0, "0 MB"), (4_194_304, "4.2 MB"), (50_000, "0.1 MB"), (10_000_000, "10 MB")];
        for (bytes, text) in table {
            assert_eq!(megabytes(bytes), text);
        }
    }
}
