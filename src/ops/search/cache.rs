//! Keeps the search index while it is in use, and runs searches on it one at a time.

use std::{any::Any, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use roster_auth::Principal;
use roster_engine::registry::Views;
use roster_runtime::FairQueue;
use tokio::{task::AbortHandle, time::sleep};

use crate::{Ops, OpsError, blocking::run_blocking, search::SearchIndex};

/// An index that is unused for this time is dropped. The next search builds it again.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// The index between searches.
#[derive(Default)]
pub(crate) struct SearchCache {
    /// None before the first search, after a pause, and during a search.
    idle: Arc<Mutex<Option<SearchIndex>>>,
    /// The task that drops the index later.
    eviction: Mutex<Option<AbortHandle>>,
    queue: FairQueue,
}

impl SearchCache {
    /// Takes the cached index, or creates an empty one if there is none that suits the search.
    fn take_index(&self, needs_terms: bool) -> SearchIndex {
        let cached = self.idle.lock().take();
        match cached {
            Some(index) if index.has_terms || !needs_terms => index,
            _ => SearchIndex::new(needs_terms),
        }
    }

    /// Restarts the timer that drops an unused index.
    fn postpone_eviction(&self) {
        let idle = self.idle.clone();
        let eviction = tokio::spawn(async move {
            sleep(IDLE_TIMEOUT).await;
            idle.lock().take();
        });
        if let Some(earlier) = self.eviction.lock().replace(eviction.abort_handle()) {
            earlier.abort();
        }
    }
}

/// A search whose result type is erased, so that spawning is compiled only once.
type ErasedSearch = Box<dyn FnOnce(&SearchIndex, &Views) -> Box<dyn Any + Send> + Send>;

impl Ops {
    /// Brings the search index up to date and calls `run` with it, on a blocking thread, one search
    /// at a time. `needs_terms` asks for an index that finds words, which is slower to build than
    /// one for lists and totals. `principal` only serves to queue callers fairly: `run` must leave
    /// out what it may not read.
    pub async fn with_index<T: Send + 'static>(
        self: &Arc<Self>,
        principal: &Principal,
        needs_terms: bool,
        run: impl FnOnce(&SearchIndex, &Views) -> T + Send + 'static,
    ) -> Result<T, OpsError> {
        let result = self.run_search(
            principal,
            needs_terms,
            Box::new(|search, views| Box::new(run(search, views))),
        );
        Ok(*result
            .await?
            .downcast()
            .expect("the type that `run` returns"))
    }

    /// Waits for the caller's permit, updates or builds the index, and runs the search on a
    /// blocking thread. Restarts the timer that drops an unused index. This is the non-generic part
    /// of [`Ops::with_index`].
    fn run_search<'a>(
        self: &'a Arc<Self>,
        principal: &'a Principal,
        needs_terms: bool,
        run: ErasedSearch,
    ) -> BoxFuture<'a, Result<Box<dyn Any + Send>, OpsError>> {
        Box::pin(async move {
            let permit = self.search.queue.acquire(principal.quota_key()).await;
            let mut index = self.search.take_index(needs_terms);

            let ops = self.clone();
            let task = run_blocking(move || {
                // The permit lasts as long as the work, even if nobody waits for the result any
                // more.
                let _permit = permit;
                let views = ops.unfiltered_views()?;
                // Catch up with the changes and the losses of instances since the last search.
                index.follow(views);
                if let Some(recorder) = &ops.recorder {
                    recorder.read_losses(|losses, views| index.follow_losses(losses, views));
                }

                let result = run(&index, views);
                // Put the index back for the next search.
                *ops.search.idle.lock() = Some(index);
                Ok(result)
            });

            self.search.postpone_eviction();
            task.await.map_err(|_| OpsError::Search)?
        })
    }
}
