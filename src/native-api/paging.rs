//! The cursors of lists that have pages.
//!
//! A cursor says where a page has ended. It is the JSON of that position in Base64url, so it needs
//! no escaping in a URL. Clients must not read it, so a release may change its content. A forged
//! cursor only begins the page elsewhere: each page checks the permissions again.

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use roster_api::http::{ApiError, ApiResult};
use roster_schema::{ErrorCode, QueryText};
use serde::{Serialize, de::DeserializeOwned};

/// The value of `next` for a page that ends at `position`.
pub(crate) fn encode_cursor(position: &impl Serialize) -> String {
    let json = serde_json::to_vec(position).expect("the keys of all maps are strings");
    BASE64_URL_SAFE_NO_PAD.encode(json)
}

/// The position in the parameter `after`. `None` for the first page.
pub(crate) fn decode_cursor<P: DeserializeOwned>(after: &QueryText) -> ApiResult<Option<P>> {
    let Some(cursor) = after.non_empty() else {
        return Ok(None);
    };
    let json = BASE64_URL_SAFE_NO_PAD
        .decode(cursor)
        .map_err(|_| invalid_cursor())?;
    let position = serde_json::from_slice(&json).map_err(|_| invalid_cursor())?;
    Ok(Some(position))
}

/// The error for an `after` that is not the `next` of this list.
pub(crate) fn invalid_cursor() -> ApiError {
    ApiError::invalid(ErrorCode::InvalidCursor)
}
