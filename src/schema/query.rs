//! The typed values in the query of a request, and the macro that combines them into a struct.
//!
//! A value keeps its text until the handler asks for it. So a handler can check the permission
//! first, and a sender who lacks it is rejected for that, whatever else is wrong with the query.

use std::{cmp::Reverse, fmt::Display, marker::PhantomData, ops::Deref, str::FromStr};

use compact_str::CompactString;

use crate::{ConfigReference, EndpointRequest, ServiceReference};

/// Finds the value of a parameter in a received query, by its name.
pub type QueryLookup<'a> = dyn Fn(&str) -> Option<&'a str> + 'a;

/// The type of a parameter in the OpenAPI description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryParamKind {
    /// Any text.
    Text,
    /// A whole number.
    Integer,
    /// `true` or `false`.
    Boolean,
    /// Texts with commas between them.
    List,
}

/// Describes a parameter in the query.
#[derive(Clone, Copy, Debug)]
pub struct QueryParam {
    /// The name in the URL.
    pub name: &'static str,
    /// Follows from the type of the field that holds the parameter.
    pub kind: QueryParamKind,
    /// Whether each request must have the parameter.
    pub required: bool,
    /// Whether the value must stay out of the audit log.
    pub is_secret: bool,
    /// A valid value, which the OpenAPI description and its test use.
    pub example: &'static str,
    /// The text for the OpenAPI description.
    pub about: &'static str,
}

/// Describes an optional parameter.
pub(crate) const fn param(
    name: &'static str,
    example: &'static str,
    about: &'static str,
) -> QueryParam {
    QueryParam {
        name,
        kind: QueryParamKind::Text,
        required: false,
        is_secret: false,
        example,
        about,
    }
}

impl QueryParam {
    /// Keeps the value out of the audit log.
    pub(crate) const fn secret(self) -> Self {
        Self {
            is_secret: true,
            ..self
        }
    }

    /// Makes the parameter required.
    pub(crate) const fn required(self) -> Self {
        Self {
            required: true,
            ..self
        }
    }
}

/// A parameter is missing or malformed. The text is for the sender.
#[derive(Debug, PartialEq, Eq)]
pub struct QueryParamError(pub String);

/// A text in a query. By default it is left out. As a `&str`, a missing text is empty.
#[derive(Clone, Debug, Default)]
pub struct QueryText {
    /// The name of a received parameter, for errors.
    name: &'static str,
    value: Option<CompactString>,
}

impl QueryText {
    /// The text, or `None` if the parameter is missing.
    pub fn optional(&self) -> Option<&str> {
        self.value.as_deref()
    }

    /// The text, or `None` if the parameter is missing or empty.
    pub fn non_empty(&self) -> Option<&str> {
        self.optional().filter(|text| !text.is_empty())
    }

    /// The text, which may be empty. Fails if the parameter is missing.
    pub fn required(&self) -> Result<&str, QueryParamError> {
        self.optional().ok_or_else(|| {
            QueryParamError(format!(
                "Required parameter '{}' is not present.",
                self.name
            ))
        })
    }

    /// The text, which is empty if the parameter is missing.
    pub fn as_str(&self) -> &str {
        self.optional().unwrap_or_default()
    }

    /// Parses the order of a list that can be sorted by `columns`. `None` if there is no value.
    pub fn parse_order(&self, columns: &[&str]) -> Result<Option<SortOrder>, QueryParamError> {
        let order = SortOrder::new(self.as_str());
        if self.is_empty() {
            Ok(None)
        } else if columns.contains(&order.column.as_str()) {
            Ok(Some(order))
        } else {
            Err(self.malformed(&format!("one of {}", columns.join(", "))))
        }
    }

    /// The error for a value that is not what was `expected`.
    fn malformed(&self, expected: &str) -> QueryParamError {
        QueryParamError(format!("{} must be {expected}", self.name))
    }
}

impl Deref for QueryText {
    type Target = str;

    fn deref(&self) -> &str {
        self.as_str()
    }
}

impl From<&str> for QueryText {
    fn from(text: &str) -> Self {
        Self {
            name: "",
            value: Some(text.into()),
        }
    }
}

impl From<String> for QueryText {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<Option<String>> for QueryText {
    fn from(text: Option<String>) -> Self {
        text.map(Self::from).unwrap_or_default()
    }
}

/// A list of texts in a query, with commas between them. By default it is left out.
#[derive(Clone, Debug, Default)]
pub struct QueryList(QueryText);

impl Deref for QueryList {
    type Target = QueryText;

    fn deref(&self) -> &QueryText {
        &self.0
    }
}

impl<T: Into<QueryText>> From<T> for QueryList {
    fn from(text: T) -> Self {
        Self(text.into())
    }
}

/// The entries of a list that has commas between them, as in a query or in the data of Nacos.
/// Blank entries are left out.
pub fn split_list(text: &str) -> Vec<CompactString> {
    text.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(CompactString::from)
        .collect()
}

/// By which column a list is sorted, and in which direction.
#[derive(Clone, Debug)]
pub struct SortOrder {
    /// The name of the column.
    pub column: CompactString,
    /// Whether the greatest value comes first.
    pub is_descending: bool,
}

impl SortOrder {
    /// Reads the name of a column, which has a leading `-` for the descending order.
    pub fn new(text: &str) -> Self {
        Self {
            column: text.strip_prefix('-').unwrap_or(text).into(),
            is_descending: text.starts_with('-'),
        }
    }

    /// Sorts `rows` in this direction. Rows with equal keys keep their order.
    pub fn sort<T, K: Ord>(&self, rows: &mut [T], key: impl Fn(&T) -> K) {
        if self.is_descending {
            rows.sort_by_cached_key(|row| Reverse(key(row)));
        } else {
            rows.sort_by_cached_key(key);
        }
    }
}

/// `true` or `false` in a query. By default it is left out.
#[derive(Clone, Debug, Default)]
pub struct QueryFlag(QueryText);

impl QueryFlag {
    /// Parses the flag, with `default` if it is missing or empty.
    pub fn parse_or(&self, default: bool) -> Result<bool, QueryParamError> {
        match self.0.as_str() {
            "" => Ok(default),
            "true" => Ok(true),
            "false" => Ok(false),
            text => Err(self.0.malformed(&format!("true or false, not '{text}'"))),
        }
    }
}

impl From<bool> for QueryFlag {
    fn from(flag: bool) -> Self {
        Self(flag.to_string().into())
    }
}

/// A whole number of the type `T` in a query. By default it is left out.
#[derive(Clone, Debug, Default)]
pub struct QueryNumber<T>(QueryText, PhantomData<T>);

impl<T: FromStr> QueryNumber<T> {
    /// Passes on what a person has typed. If that is no number, the node says so.
    pub fn unparsed(text: &str) -> Self {
        Self(text.into(), PhantomData)
    }

    /// Parses the number. `None` if it is missing or empty.
    pub fn parse(&self) -> Result<Option<T>, QueryParamError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        self.parse_required().map(Some)
    }

    /// Parses the number. Fails if it is missing.
    pub fn parse_required(&self) -> Result<T, QueryParamError> {
        let text = self.0.required()?;
        text.parse().map_err(|_| self.0.malformed("a number"))
    }
}

impl QueryNumber<usize> {
    /// Parses a number from 1, with `default` if it is missing or empty.
    pub fn parse_positive_or(&self, default: usize) -> Result<usize, QueryParamError> {
        let text = self.0.as_str();
        match self.parse() {
            Ok(None) => Ok(default),
            Ok(Some(number @ 1..)) => Ok(number),
            _ => Err(self.0.malformed(&format!("a number from 1, not '{text}'"))),
        }
    }
}

impl<T: Display> From<T> for QueryNumber<T> {
    fn from(number: T) -> Self {
        Some(number).into()
    }
}

impl<T: Display> From<Option<T>> for QueryNumber<T> {
    fn from(number: Option<T>) -> Self {
        Self(number.map(|number| number.to_string()).into(), PhantomData)
    }
}

/// A field of a query, which holds `N` parameters.
pub(crate) trait QueryField<const N: usize> {
    const KIND: QueryParamKind = QueryParamKind::Text;

    /// Builds the field from the received values of its parameters.
    fn read(names: [&'static str; N], query: &QueryLookup<'_>) -> Self;

    /// The values to send. `None` leaves a parameter out.
    fn values(&self) -> [Option<&str>; N];
}

/// Adds the parameters that have a value to the query of `request`.
pub(crate) fn append(
    request: &mut EndpointRequest,
    names: &[&'static str],
    values: &[Option<&str>],
) {
    for (name, value) in names.iter().zip(values) {
        if let Some(value) = *value {
            request.query.push((*name, value.into()));
        }
    }
}

impl QueryField<1> for QueryText {
    fn read([name]: [&'static str; 1], query: &QueryLookup<'_>) -> Self {
        Self {
            name,
            value: query(name).map(CompactString::from),
        }
    }

    fn values(&self) -> [Option<&str>; 1] {
        [self.optional()]
    }
}

impl QueryField<1> for QueryList {
    const KIND: QueryParamKind = QueryParamKind::List;

    fn read(names: [&'static str; 1], query: &QueryLookup<'_>) -> Self {
        Self(QueryText::read(names, query))
    }

    fn values(&self) -> [Option<&str>; 1] {
        self.0.values()
    }
}

impl QueryField<1> for QueryFlag {
    const KIND: QueryParamKind = QueryParamKind::Boolean;

    fn read(names: [&'static str; 1], query: &QueryLookup<'_>) -> Self {
        Self(QueryText::read(names, query))
    }

    fn values(&self) -> [Option<&str>; 1] {
        self.0.values()
    }
}

impl<T> QueryField<1> for QueryNumber<T> {
    const KIND: QueryParamKind = QueryParamKind::Integer;

    fn read(names: [&'static str; 1], query: &QueryLookup<'_>) -> Self {
        Self(QueryText::read(names, query), PhantomData)
    }

    fn values(&self) -> [Option<&str>; 1] {
        self.0.values()
    }
}

impl QueryField<3> for ServiceReference {
    fn read(names: [&'static str; 3], query: &QueryLookup<'_>) -> Self {
        let [namespace, group, service] = names.map(|name| query(name).unwrap_or_default().into());
        Self {
            namespace,
            group,
            service,
        }
    }

    fn values(&self) -> [Option<&str>; 3] {
        [
            Some(&self.namespace),
            Some(&self.group),
            Some(&self.service),
        ]
    }
}

impl QueryField<3> for ConfigReference {
    fn read(names: [&'static str; 3], query: &QueryLookup<'_>) -> Self {
        let [namespace, group, data_id] = names.map(|name| query(name).unwrap_or_default().into());
        Self {
            namespace,
            group,
            data_id,
        }
    }

    fn values(&self) -> [Option<&str>; 3] {
        [
            Some(&self.namespace),
            Some(&self.group),
            Some(&self.data_id),
        ]
    }
}

/// Declares structs that are sent as a query. Each field lists the [`QueryParam`]s that it holds.
macro_rules! queries {
    ($(
        $(#[$doc:meta])*
        struct $name:ident { $($field:ident: $type:ty = $($param:expr),+;)+ }
    )+) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default)]
        #[allow(missing_docs, reason = "each field has the description of its parameter")]
        pub struct $name {
            $(pub $field: $type,)+
        }

        impl $crate::EndpointInput for $name {
            const PARAMS: &'static [$crate::QueryParam] =
                &[$($($crate::QueryParam { kind: <$type>::KIND, ..$param },)+)+];

            fn encode(&self, request: &mut $crate::EndpointRequest) {
                $($crate::query::append(request, &[$($param.name),+], &self.$field.values());)+
            }

            fn decode(
                query: &$crate::QueryLookup<'_>,
                _: &serde_json::Map<String, serde_json::Value>,
            ) -> serde_json::Result<Self> {
                Ok(Self { $($field: <$type>::read([$($param.name),+], query),)+ })
            }
        }
    )+};
}

pub(crate) use queries;

#[cfg(test)]
mod tests {
    use crate::{EndpointInput, InstancePageParams, RemoveConfigParams, endpoints};

    #[test]
    fn an_empty_value_is_sent_and_a_missing_one_is_not() {
        let params = RemoveConfigParams {
            expected_md5: "".into(),
            message: "a&b".into(),
            ..Default::default()
        };

        assert_eq!(
            endpoints::REMOVE_CONFIG.request(&params).target(),
            "/roster/v1/configs/content?namespace=&group=&dataId=&expectedMd5=&message=a%26b"
        );
    }

    #[test]
    fn a_malformed_number_is_named_when_it_is_parsed() {
        let query = |name: &str| (name == "limit").then_some("x");
        let params = InstancePageParams::decode(&query, &Default::default()).unwrap();

        assert!(params.address.required().is_err());
        assert_eq!(params.offset.parse_positive_or(7), Ok(7));
        assert_eq!(
            params.limit.parse_positive_or(1).unwrap_err().0,
            "limit must be a number from 1, not 'x'"
        );
    }
}
