use std::time::{Duration, SystemTime, UNIX_EPOCH};

use prometheus::{Counter, IntGauge};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::{Families, gauge_value};

/// Resource usage of the process, under the standard names.
///
/// The `prometheus` crate's collector is not used, because it truncates CPU time to whole seconds.
pub(super) struct ProcessMetrics {
    cpu_seconds: Counter,
    virtual_bytes: IntGauge,
    resident_bytes: IntGauge,
    open_files: IntGauge,
    max_files: IntGauge,
    threads: IntGauge,
}

impl ProcessMetrics {
    pub(super) fn register(families: &Families<'_>) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        families.gauge("process_start_time_seconds", "When the process started, Unix time").set(gauge_value(now));
        families
            .gauges("drover_build_info", "Always 1; the label holds the version", &["version"])
            .with_label_values(&[env!("CARGO_PKG_VERSION")])
            .set(1);
        Self {
            cpu_seconds: families.add(Counter::new("process_cpu_seconds_total", "User and system CPU time")),
            virtual_bytes: families.gauge("process_virtual_memory_bytes", "Virtual memory of the process"),
            resident_bytes: families.gauge("process_resident_memory_bytes", "Resident memory of the process"),
            open_files: families.gauge("process_open_fds", "Open file descriptors"),
            max_files: families.gauge("process_max_fds", "Limit on open file descriptors"),
            threads: families.gauge("process_threads", "Threads of the process"),
        }
    }

    pub(super) fn sample(&self) {
        if let Ok(cpu) = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)) {
            self.cpu_seconds.inc_by((cpu.as_secs_f64() - self.cpu_seconds.get()).max(0.0));
        }
        if let Some((virtual_bytes, resident_bytes)) = memory_bytes() {
            self.virtual_bytes.set(gauge_value(virtual_bytes));
            self.resident_bytes.set(gauge_value(resident_bytes));
        }
        if let Some(files) = count_entries("/proc/self/fd") {
            self.open_files.set(files);
        }
        if let Some(threads) = count_entries("/proc/self/task") {
            self.threads.set(threads);
        }
        self.max_files.set(getrlimit(Resource::Nofile).current.map_or(i64::MAX, gauge_value));
    }
}

fn count_entries(directory: &str) -> Option<i64> {
    Some(gauge_value(std::fs::read_dir(directory).ok()?.count() as u64))
}

/// The resident memory of this process, if the kernel reports it.
pub fn resident_bytes() -> Option<u64> {
    memory_bytes().map(|(_, resident)| resident)
}

/// Virtual and resident memory in bytes, or `None` if the kernel does not report them.
fn memory_bytes() -> Option<(u64, u64)> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut fields = text.split_whitespace();
    let mut next = || fields.next()?.parse::<u64>().ok()?.checked_mul(rustix::param::page_size() as u64);
    Some((next()?, next()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn resident_memory_grows_with_what_is_touched() {
        let (_, before) = memory_bytes().unwrap();
        let held = vec![1u8; 64 << 20];
        let (_, after) = memory_bytes().unwrap();
        assert!(after >= before + (32 << 20), "{before} {after} {}", held.len());
    }

    #[test]
    fn standard_metrics_are_sampled() {
        let text = Metrics::new().render().unwrap();
        let value = |name: &str| -> f64 {
            text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).expect(name).parse().unwrap()
        };
        assert!(value("process_start_time_seconds") > 1e9);
        assert!((1.0..value("process_max_fds")).contains(&value("process_open_fds")));
        assert!((1.0..value("process_virtual_memory_bytes")).contains(&value("process_resident_memory_bytes")));
        assert!(value("process_cpu_seconds_total") > 0.0 && value("process_threads") >= 1.0);
    }
}
