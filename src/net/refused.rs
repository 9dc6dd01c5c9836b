//! Finds out whether a request failed because nothing listens at its address. Such a request was never sent.

use std::{error::Error, io, iter};

/// Searches the error and its causes for a refused connection.
pub fn is_refused(error: &(dyn Error + 'static)) -> bool {
    iter::successors(Some(error), |&error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}
