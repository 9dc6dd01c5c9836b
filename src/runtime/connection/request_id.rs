//! The request ids of messages from the server. Clients repeat them in their acks.
//!
//! `push` numbers the pushes, and this module numbers all other messages. Both share one range of
//! ids: pushes have even ids, other messages have odd ids.

use roster_engine::push::PushNo;

/// The `requestId` of a push. It is even, so that the ack can be told from the answers to other
/// messages.
pub(super) fn of_push(number: PushNo) -> u64 {
    number.0 * 2
}

/// The `requestId` of the n-th message that is not a push. It is odd, so that it never equals the
/// id of a push.
pub(super) fn of_other(n: u64) -> u64 {
    n * 2 + 1
}

/// The push that an ack with this `requestId` belongs to. `None` if it belongs to another message.
pub(super) fn push_of(request_id: u64) -> Option<PushNo> {
    request_id
        .is_multiple_of(2)
        .then_some(PushNo(request_id / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pushes_and_others_never_meet() {
        assert_eq!(push_of(of_push(PushNo(21))), Some(PushNo(21)));
        assert_eq!(push_of(of_other(21)), None);
    }
}
