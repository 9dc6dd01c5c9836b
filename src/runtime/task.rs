//! Passes the panic of a task on to its parent, and so to the server. A node must not go on without one of its
//! background tasks.

use tokio::task::JoinError;

/// Panics if the task has panicked. A task that was aborted is no failure.
pub fn propagate_panic(ended: Result<(), JoinError>) {
    if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
        std::panic::resume_unwind(panic);
    }
}
