//! How a rejected request is answered.

use std::borrow::Cow;

use serde::Serialize;

use crate::Body;

/// Which response class carries the rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseShape {
    /// `ErrorResponse`: SDKs retry, and reconnect when the code is 301.
    Error,
    /// The response class of the request itself: SDKs hand it to the caller.
    Typed,
}

/// A rejected request: which class answers, the two codes, and the text a person reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestError {
    /// The class that carries it.
    pub shape: ResponseShape,
    /// `resultCode`.
    pub result: i32,
    /// `errorCode`.
    pub code: i32,
    /// `message`; left out when absent, never null.
    pub message: Option<Cow<'static, str>>,
}

#[derive(Serialize)]
struct ErrorBody<'a> {
    #[serde(rename = "resultCode")]
    result: i32,
    #[serde(rename = "errorCode")]
    code: i32,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
    success: bool,
}

impl RequestError {
    /// `errorCode`: the node cannot serve the request now.
    pub const NOT_READY: i32 = 300;
    /// `errorCode`: the connection is not set up. SDKs reconnect.
    pub const UNREGISTERED: i32 = 301;
    /// `errorCode`: the class of the request is unknown.
    pub const NO_HANDLER: i32 = 302;
    /// `errorCode`: the request cannot be read or accepted.
    pub const INVALID_REQUEST: i32 = 502;

    /// An `ErrorResponse` about the state of the connection or the server, with `resultCode` 500
    /// and `code` as `errorCode`. SDKs retry the request.
    pub fn retryable(code: i32, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            shape: ResponseShape::Error,
            result: 500,
            code,
            message: Some(message.into()),
        }
    }

    /// An `ErrorResponse` as Nacos sends it when a handler throws: `resultCode` and `errorCode` are
    /// both `code`.
    pub fn thrown(code: i32, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            shape: ResponseShape::Error,
            result: code,
            code,
            message: Some(message.into()),
        }
    }

    /// A rejection in the request's own response class, with `resultCode` 500 and `code` as
    /// `errorCode`. SDKs hand it to their caller instead of retrying.
    pub fn for_caller(code: i32, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            shape: ResponseShape::Typed,
            result: 500,
            code,
            message: Some(message.into()),
        }
    }

    /// The rejection, with code 400, of a parameter that fails validation.
    pub(crate) fn param(fault: impl std::fmt::Display) -> Self {
        Self::for_caller(400, format!("Param check invalid:{fault}"))
    }

    /// The error for a body that is `null`.
    pub(crate) fn null_body() -> Self {
        Self::retryable(Self::INVALID_REQUEST, "Invalid request")
    }

    /// The error for a body that cannot be parsed.
    pub(crate) fn malformed() -> Self {
        Self::retryable(
            Self::INVALID_REQUEST,
            "errCode: 101, errMsg: Nacos deserialize failed.  ",
        )
    }

    /// The rejection as the JSON of a response: its two codes, its message, and `success: false`.
    /// Rejections of service lists and configs need the extra fields of `list_body` and
    /// `config_body`.
    pub fn body(&self) -> Body {
        super::response::json(&self.error_body())
    }

    /// The rejection as the JSON of a config response. Adds `lastModified` and `beta`, without
    /// which the Rust SDK cannot read it.
    pub fn config_body(&self) -> Body {
        #[derive(Serialize)]
        struct ConfigBody<'a> {
            #[serde(flatten)]
            rejection: ErrorBody<'a>,
            #[serde(rename = "lastModified")]
            last_modified: u64,
            beta: bool,
        }
        super::response::json(&ConfigBody {
            rejection: self.error_body(),
            last_modified: 0,
            beta: false,
        })
    }

    /// The rejection as the JSON of a service list response. Adds `count` and `serviceNames`,
    /// without which the Python and Rust SDKs cannot read it.
    pub fn list_body(&self) -> Body {
        #[derive(Serialize)]
        struct ListBody<'a> {
            #[serde(flatten)]
            rejection: ErrorBody<'a>,
            count: u32,
            #[serde(rename = "serviceNames")]
            names: [&'a str; 0],
        }
        super::response::json(&ListBody {
            rejection: self.error_body(),
            count: 0,
            names: [],
        })
    }

    fn error_body(&self) -> ErrorBody<'_> {
        ErrorBody {
            result: self.result,
            code: self.code,
            message: self.message.as_deref(),
            success: false,
        }
    }
}
