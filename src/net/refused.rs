//! Finds out whether a request failed because nothing listens at its address. Such a request was
//! never sent.

use std::{error::Error, io, iter};

/// Whether `error` or any of its causes is a refused connection. Then nothing listens at the
/// address, and the request was certainly not sent.
pub fn is_refused(error: &(dyn Error + 'static)) -> bool {
    iter::successors(Some(error), |&error| error.source())
        .filter_map(|error| error.downcast_ref::<io::Error>())
        .any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}
