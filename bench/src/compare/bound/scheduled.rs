//! The limit's latency at a fixed rate. As in the load generator, it counts from the time at which a message was due.

use std::io;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use understudy_loadgen::Latencies;

use super::{IO_TIMEOUT, Measured, READ_BYTES, RECORD_BYTES, SEND_BYTES, Writers};

/// The load generator's interval between bursts.
const STEP: Duration = Duration::from_micros(500);

impl Writers {
    /// Sends `rate` messages per second without waiting for their confirms.
    pub(in crate::compare) fn measure_scheduled(
        mut self,
        message_bytes: usize,
        rate: u64,
        duration: Duration,
    ) -> io::Result<Measured> {
        let (filler, mut acks): (Vec<u8>, Vec<u8>) = (vec![b'.'; SEND_BYTES], vec![0; READ_BYTES + RECORD_BYTES]);
        let total: u64 = (rate as f64 * duration.as_secs_f64()) as u64;
        let due = |number: u64| STEP * (number as f64 / rate as f64 / STEP.as_secs_f64()).ceil() as u32;
        let (mut latency, start): (Latencies, Instant) = (Latencies::default(), Instant::now());
        let (mut sent, mut confirmed): (u64, u64) = (0, 0);
        while confirmed < total {
            let now: Duration = start.elapsed();
            if now > duration + IO_TIMEOUT {
                return Err(io::Error::other(format!("the disk does not sustain {rate} msg/s")));
            }
            let count: usize = (sent + 1..=total).take_while(|number| due(*number) <= now).count();
            self.send(&filler, count * message_bytes)?;
            sent += count as u64;
            let timeout: Duration = if sent < total { due(sent + 1).saturating_sub(start.elapsed()) } else { STEP };
            self.read_ready(timeout, &mut acks)?;
            let now: Duration = start.elapsed();
            let before: u64 = std::mem::replace(&mut confirmed, self.acknowledged_bytes() / message_bytes as u64);
            (before + 1..=confirmed).for_each(|number| latency.record_many(now - due(number), 1));
        }
        let rate: f64 = total as f64 / start.elapsed().as_secs_f64();
        self.finish(total * message_bytes as u64, &mut acks)?;
        Ok(Measured { confirmed, rate, latency: latency.summary() })
    }

    /// Waits up to `timeout` for an acknowledgement, and reads all that have arrived.
    fn read_ready(&mut self, timeout: Duration, buffer: &mut [u8]) -> io::Result<()> {
        let mut sockets: Vec<PollFd<'_>> =
            self.0.iter().map(|writer| PollFd::new(&writer.channel.socket, PollFlags::IN)).collect();
        let timeout: Timespec = Timespec::try_from(timeout).map_err(io::Error::other)?;
        rustix::io::retry_on_intr(|| poll(&mut sockets, Some(&timeout)))?;
        let ready: Vec<bool> = sockets.iter().map(|socket| !socket.revents().is_empty()).collect();
        self.0.iter_mut().zip(ready).filter(|(_, is_ready)| *is_ready).try_for_each(|(it, _)| it.read_acks(buffer))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Writes;
    use super::*;

    #[test]
    fn every_message_is_timed_and_none_is_sent_early() {
        let dir = tempfile::tempdir().unwrap();
        let writers = Writers::start(dir.path(), Writes::Buffered).unwrap().unwrap();
        let measured = writers.measure_scheduled(100, 3000, Duration::from_millis(100)).unwrap();
        assert_eq!((measured.confirmed, measured.latency.count), (300, 300));
        assert!(measured.rate <= 3000.0, "{measured:?}");
    }
}
