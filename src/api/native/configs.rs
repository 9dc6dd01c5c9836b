//! Documents in Roster's own API, which the command line uses: also their former versions.

use axum::Json;
use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    api::http::{Api, ApiError, bad_request, context::Context, reads::DocumentSearch},
    auth::Authorized,
    model::{ChangedBy, Document, DocumentKey, DocumentOperation, FormerDocument, Proposal},
};

/// A version of a document, without its text.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Version<'a> {
    namespace: &'a str,
    group: &'a str,
    document: &'a str,
    format: &'a str,
    md5: &'a str,
    revision: u64,
    /// Length of the text in bytes.
    bytes: usize,
    /// Milliseconds since 1970.
    changed_at: u64,
    user: &'a str,
    address: &'a str,
    /// The change that removed the document. Only the last version of a removed document has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    removed: Option<&'a ChangedBy>,
}

impl<'a> From<&'a Document> for Version<'a> {
    fn from(document: &'a Document) -> Self {
        let Document { key, format, md5, revision, changed, text } = document;
        Self {
            namespace: &key.namespace,
            group: &key.group,
            document: &key.id,
            format,
            md5,
            revision: *revision,
            bytes: text.len(),
            changed_at: changed.at,
            user: &changed.user,
            address: &changed.address,
            removed: None,
        }
    }
}

fn find(api: &Api, key: &Authorized<DocumentKey>, revision: Option<u64>) -> Result<Document, ApiError> {
    let found = match revision {
        None => api.document(key)?,
        Some(revision) => api
            .versions(key)?
            .into_iter()
            .map(|version| version.document)
            .find(|document| document.revision == revision),
    };
    let what = revision.map_or_else(String::new, |revision| format!(" with revision {revision}"));
    found.ok_or_else(|| ApiError::not_found(format!("there is no document {key}{what}")))
}

/// `GET /roster/v1/documents?namespace=&group=&document=`: lists documents. `*` in a name stands for any text, and an empty name
/// for all.
pub(crate) async fn list(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, params, .. } = context;
    let search = DocumentSearch::new(params.text("namespace"), params.text("group"), params.text("document"));
    let (_, found) = api.documents(&context.authorize(search.map_err(bad_request)?)?, 0..usize::MAX)?;
    Ok(Json(found.map(|document| json!(Version::from(&document))).collect()))
}

/// `GET /roster/v1/documents/text?namespace=&group=&document=&revision=`: returns a document, or a version of it.
pub(crate) async fn get(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, params, .. } = context;
    let revision = match params.text("revision") {
        "" => None,
        given => Some(given.parse().map_err(|_| bad_request("revision is not a number"))?),
    };
    let document = find(api, &context.document()?, revision)?;
    let mut shown = json!(Version::from(&document));
    shown["text"] = document.text.into();
    Ok(Json(shown))
}

/// `GET /roster/v1/documents/versions?namespace=&group=&document=`: lists the versions of a document, the newest first.
pub(crate) async fn history(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, .. } = context;
    let key = context.document()?;
    let all = api.versions(&key)?;
    let shown = all.iter().map(|FormerDocument { document, ended, removed }| {
        json!(Version { removed: removed.then_some(ended), ..Version::from(document) })
    });
    Ok(Json(shown.collect()))
}

/// A change of a document.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Change {
    text: Option<String>,
    #[serde(default)]
    format: String,
    expected_md5: Option<CompactString>,
    /// The version to restore.
    revision: Option<u64>,
}

/// `POST /roster/v1/documents/text`: sets the text of a document, if it has the MD5 `expectedMd5` or does not exist.
pub(crate) async fn publish(context: &Context) -> Result<Json<Value>, ApiError> {
    let change: Change = context.body()?;
    let key = context.document()?;
    let text = change.text.filter(|text| !text.is_empty()).ok_or_else(|| bad_request("text is missing"))?;
    let document = Box::new(Document::new(DocumentKey::clone(&key), &change.format, text, context.principal.author()));
    let md5 = document.md5.clone();
    context.propose(Proposal::Document(DocumentOperation::Publish { document, expected: change.expected_md5 })).await?;
    Ok(Json(json!({"published": key.to_string(), "md5": md5})))
}

/// `POST /roster/v1/documents/restore`: gives a document the text that it had at `revision`. It may be removed meanwhile.
pub(crate) async fn restore(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, .. } = context;
    let change: Change = context.body()?;
    let key = context.document()?;
    let revision = change.revision.ok_or_else(|| bad_request("revision is missing"))?;
    let former = find(api, &key, Some(revision))?;
    let document = Box::new(Document { changed: context.principal.author(), ..former });
    context.propose(Proposal::Document(DocumentOperation::Publish { document, expected: None })).await?;
    Ok(Json(json!({"restored": key.to_string(), "revision": revision})))
}

/// `DELETE /roster/v1/documents/text?namespace=&group=&document=`: removes a document. Its versions stay.
pub(crate) async fn remove(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, .. } = context;
    let key = context.document()?;
    let existed = api.document(&key)?.is_some();
    context
        .propose(Proposal::Document(DocumentOperation::Remove {
            key: key.into_inner(),
            by: context.principal.author(),
        }))
        .await?;
    Ok(Json(json!({"removed": existed})))
}
