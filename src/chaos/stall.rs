//! Notices when the machine itself stands still, so that the cluster is not blamed for it.

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::{fs::File, io::AsyncWriteExt, time::sleep};

use crate::{journal::RunJournal, judge::Period};

const CPU_INTERVAL: Duration = Duration::from_millis(50);
const DISK_INTERVAL: Duration = Duration::from_millis(250);
/// A short sleep or the sync of one byte that takes so many seconds is a stall.
const STALL: f64 = 0.5;

/// Records each time that this process gets no CPU. Never completes.
pub(crate) async fn watch_cpu(journal: Arc<RunJournal>) {
    let mut last_tick = journal.seconds();
    loop {
        sleep(CPU_INTERVAL).await;
        let period = Period::new(last_tick, journal.seconds());
        last_tick = period.until;
        record(&journal, period, "CPU");
    }
}

/// Records each time that the disk of the local nodes hangs, by syncing the file at `path`.
/// Completes only if that file cannot be written.
pub(crate) async fn watch_disk(journal: Arc<RunJournal>, path: PathBuf) {
    let Ok(mut file) = File::create(path).await else {
        return;
    };
    loop {
        sleep(DISK_INTERVAL).await;
        let began = journal.seconds();
        if file.write_all(b".").await.is_err() || file.sync_data().await.is_err() {
            return;
        }
        record(&journal, Period::new(began, journal.seconds()), "disk");
    }
}

fn record(journal: &RunJournal, period: Period, resource: &str) {
    let seconds = period.length();
    if seconds >= STALL {
        journal.records().history.stalls.push(period);
    }
    // The report sums up the shorter ones.
    if seconds >= 2.0 * STALL {
        journal.say(format_args!(
            "the {resource} of this machine stalled for {seconds:.1} s; that time is left out"
        ));
    }
}
