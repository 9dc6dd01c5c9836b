//! [`Endpoint`] ties a method and a path to the types of their request and response.

use std::{borrow::Cow, marker::PhantomData};

use compact_str::CompactString;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use strum::Display;

use crate::{QueryLookup, QueryParam};

/// The HTTP methods of the native API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
#[strum(serialize_all = "UPPERCASE")]
pub enum EndpointMethod {
    /// Reads. The input is in the query.
    Get,
    /// Changes something, or previews a change. The input is a JSON body.
    Post,
    /// Removes something. The input is in the query.
    Delete,
}

/// An operation of the native API that takes the input `I`, and answers with the output `O`.
///
/// Declare it as a `static`. Then the decoder of `O` is compiled once, and not in each caller.
pub struct Endpoint<I, O> {
    /// The HTTP method.
    pub method: EndpointMethod,
    /// The whole path, which begins with `/roster/v1`.
    pub path: &'static str,
    /// The parameters in the query.
    pub params: &'static [QueryParam],
    decoder: ResponseDecoder<O>,
    input: PhantomData<fn(I)>,
}

type ResponseDecoder<O> = fn(&[u8]) -> serde_json::Result<O>;

// Deriving these would require them of `I` and `O`.
impl<I, O> Copy for Endpoint<I, O> {}

impl<I, O> Clone for Endpoint<I, O> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<I: EndpointInput, O: DeserializeOwned> Endpoint<I, O> {
    /// Declares a `GET` with a JSON response.
    pub const fn get(path: &'static str) -> Self {
        Self::new(EndpointMethod::Get, path, decode_json)
    }

    /// Declares a `POST` with a JSON response.
    pub const fn post(path: &'static str) -> Self {
        Self::new(EndpointMethod::Post, path, decode_json)
    }

    /// Declares a `DELETE` with a JSON response.
    pub const fn delete(path: &'static str) -> Self {
        Self::new(EndpointMethod::Delete, path, decode_json)
    }
}

impl<I: EndpointInput> Endpoint<I, RawBody> {
    /// Declares a `GET` whose response is a file or a stream.
    pub const fn get_raw(path: &'static str) -> Self {
        Self::new(EndpointMethod::Get, path, |body| Ok(RawBody(body.to_vec())))
    }
}

impl<I: EndpointInput, O> Endpoint<I, O> {
    /// In a `static`, an input that does not suit the method is an error of the compiler.
    const fn new(method: EndpointMethod, path: &'static str, decoder: ResponseDecoder<O>) -> Self {
        if matches!(method, EndpointMethod::Post) {
            assert!(I::PARAMS.is_empty(), "a POST has no query");
        } else {
            assert!(I::BODY_SCHEMA.is_none(), "only a POST has a body");
        }

        Self {
            method,
            path,
            params: I::PARAMS,
            decoder,
            input: PhantomData,
        }
    }

    /// Encodes a request, so that code that is not generic can send it.
    pub fn request(self, input: &I) -> EndpointRequest {
        let mut request = EndpointRequest::empty(self.method, self.path);
        input.encode(&mut request);
        request
    }

    /// Decodes the body of a successful response.
    pub fn decode(self, body: &[u8]) -> serde_json::Result<O> {
        (self.decoder)(body)
    }
}

fn decode_json<O: DeserializeOwned>(body: &[u8]) -> serde_json::Result<O> {
    serde_json::from_slice(body)
}

/// An encoded request to an [`Endpoint`], for any HTTP client.
#[derive(Clone)]
pub struct EndpointRequest {
    /// The HTTP method.
    pub method: EndpointMethod,
    /// The path, without the query.
    pub path: &'static str,
    /// The names and values of the parameters, not escaped yet.
    pub query: Vec<(&'static str, CompactString)>,
    /// A JSON object for a `POST`, and otherwise empty.
    pub body: Vec<u8>,
}

impl EndpointRequest {
    fn empty(method: EndpointMethod, path: &'static str) -> Self {
        let body = match method {
            EndpointMethod::Post => b"{}".to_vec(),
            EndpointMethod::Get | EndpointMethod::Delete => Vec::new(),
        };
        Self {
            method,
            path,
            query: Vec::new(),
            body,
        }
    }

    /// The path with the escaped query.
    pub fn target(&self) -> String {
        if self.query.is_empty() {
            return self.path.to_owned();
        }
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(&self.query);
        format!("{}?{}", self.path, query.finish())
    }
}

/// What an endpoint takes: the parameters of a query, a JSON body, or [`NoInput`].
pub trait EndpointInput: Sized {
    /// The parameters in the query.
    const PARAMS: &'static [QueryParam] = &[];
    /// Derives the schema of the JSON body, if there is one.
    const BODY_SCHEMA: Option<fn(&mut SchemaGenerator) -> Schema> = None;

    /// Writes the input into the query or the body of `request`.
    fn encode(&self, request: &mut EndpointRequest);

    /// Reads the input from the query of a request, or from the members of its body.
    fn decode(query: &QueryLookup<'_>, body: &Map<String, Value>) -> serde_json::Result<Self>;
}

/// A type that has a JSON form is sent as the body.
impl<T: Serialize + DeserializeOwned + JsonSchema> EndpointInput for T {
    const BODY_SCHEMA: Option<fn(&mut SchemaGenerator) -> Schema> = Some(T::json_schema);

    fn encode(&self, request: &mut EndpointRequest) {
        request.body = serde_json::to_vec(self).expect("the keys of all maps are strings");
    }

    fn decode(_: &QueryLookup<'_>, body: &Map<String, Value>) -> serde_json::Result<Self> {
        T::deserialize(body)
    }
}

/// The input of an endpoint that has neither parameters nor a body.
#[derive(Clone, Copy, Debug)]
pub struct NoInput;

impl EndpointInput for NoInput {
    fn encode(&self, _: &mut EndpointRequest) {}

    fn decode(_: &QueryLookup<'_>, _: &Map<String, Value>) -> serde_json::Result<Self> {
        Ok(Self)
    }
}

/// An output that no schema describes: a stream of events, a file, or the OpenAPI description.
pub struct RawBody(pub Vec<u8>);

impl JsonSchema for RawBody {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "RawBody".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        Schema::default()
    }
}
