//! How a refused request is answered.

use std::borrow::Cow;

use serde::Serialize;

use crate::Body;

/// Which response class carries the refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseShape {
    /// `ErrorResponse`: SDKs retry, and reconnect when the code is 301.
    Error,
    /// The response class of the request itself: SDKs hand it to the caller.
    Typed,
}

/// A refused request: which class answers, the two codes, and the text a person reads.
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
    /// A state of the transport or the server: `resultCode` 500 and `code`.
    pub fn state(code: i32, message: impl Into<Cow<'static, str>>) -> Self {
        Self { shape: ResponseShape::Error, result: 500, code, message: Some(message.into()) }
    }

    /// What the real server throws: both codes are `code`.
    pub fn thrown(code: i32, message: impl Into<Cow<'static, str>>) -> Self {
        Self { shape: ResponseShape::Error, result: code, code, message: Some(message.into()) }
    }

    /// A refusal in the request's own response class.
    pub fn typed(code: i32, message: impl Into<Cow<'static, str>>) -> Self {
        Self { shape: ResponseShape::Typed, result: 500, code, message: Some(message.into()) }
    }

    /// A parameter that breaks the rules of `check_param`.
    pub(crate) fn param(fault: impl std::fmt::Display) -> Self {
        Self::typed(400, format!("Param check invalid:{fault}"))
    }

    /// A body that does not read.
    pub(crate) fn malformed() -> Self {
        Self::state(502, "errCode: 101, errMsg: Nacos deserialize failed.  ")
    }

    /// The JSON body.
    pub fn body(&self) -> Body {
        super::response::json(&self.error_body())
    }

    /// The JSON body in the class of a config. The Rust SDK cannot read one without these two keys.
    pub fn config_body(&self) -> Body {
        #[derive(Serialize)]
        struct ConfigBody<'a> {
            #[serde(flatten)]
            refusal: ErrorBody<'a>,
            #[serde(rename = "lastModified")]
            last_modified: u64,
            beta: bool,
        }
        super::response::json(&ConfigBody { refusal: self.error_body(), last_modified: 0, beta: false })
    }

    /// The JSON body in the class of a service list: the Python and Rust SDKs cannot read one without its two keys.
    pub fn list_body(&self) -> Body {
        #[derive(Serialize)]
        struct ListBody<'a> {
            #[serde(flatten)]
            refusal: ErrorBody<'a>,
            count: u32,
            #[serde(rename = "serviceNames")]
            names: [&'a str; 0],
        }
        super::response::json(&ListBody { refusal: self.error_body(), count: 0, names: [] })
    }

    fn error_body(&self) -> ErrorBody<'_> {
        ErrorBody { result: self.result, code: self.code, message: self.message.as_deref(), success: false }
    }
}
