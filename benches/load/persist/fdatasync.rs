//! Measures how fast the disk is: appends to a file and syncs it, again and again. The file is
//! removed afterwards.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};

use crate::report::{Latencies, RunResult, latencies, per, record};

/// About the size of a log entry.
const BYTES: [u8; 200] = [b'x'; 200];

/// How long to measure.
const DURATION: Duration = Duration::from_secs(1);

/// The speed of `fdatasync` on one disk.
pub struct DiskSpeed {
    each: Latencies,
    seconds: f64,
}

impl DiskSpeed {
    /// Measures how fast the disk of `dir` syncs: appends to a temporary file there and calls
    /// `fdatasync`, again and again. Blocks the thread for a second.
    pub fn measure(dir: &Path) -> Result<Self> {
        let path = dir.join(format!("roster-bench-fdatasync-{}", std::process::id()));
        let measured =
            Self::measure_at(&path).with_context(|| format!("writing {}", path.display()));
        // If this fails, a small file stays. The error, if any, is in `measured`.
        let _ = fs::remove_file(&path);
        measured
    }

    /// Appends to the file at `path` and syncs it repeatedly for [`DURATION`], and records each
    /// latency.
    fn measure_at(path: &Path) -> Result<Self> {
        let mut file = OpenOptions::new().append(true).create(true).open(path)?;
        let mut each = latencies();
        let began = Instant::now();
        while began.elapsed() < DURATION {
            let asked = Instant::now();
            file.write_all(&BYTES)?;
            file.sync_data()?;
            record(&mut each, asked.elapsed());
        }
        Ok(Self {
            each,
            seconds: began.elapsed().as_secs_f64(),
        })
    }

    /// The median time of one append with its `fdatasync`, in microseconds.
    pub fn p50(&self) -> f64 {
        self.each.value_at_quantile(0.5) as f64
    }

    /// Adds the rate and the latencies of `fdatasync` to a result.
    pub(crate) fn report(&self, run: &mut RunResult) {
        run.figure(
            "fdatasync_per_second",
            per(self.each.len() as f64, self.seconds),
        );
        run.percentiles("fdatasync", &self.each);
    }
}
