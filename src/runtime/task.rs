//! Passes the panic of a task on to its parent, and so to the server. A node must not go on without
//! one of its background tasks.

use tokio::task::JoinError;

/// Takes the result of a joined task, and resumes the task's panic in the caller if there was one,
/// so that a node does not go on without a background task. Does nothing if the task has finished
/// or was aborted.
pub fn propagate_panic(ended: Result<(), JoinError>) {
    if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
        std::panic::resume_unwind(panic);
    }
}
