//! Requests about documents.

use compact_str::CompactString;

use crate::{
    access::{OperationId, Place, Target},
    connection::Connection,
    grpc::request::Unary,
    model::{ChangedBy, Document, DocumentError, DocumentKey, DocumentOperation, Proposal, RegistryError, limits},
    node::{Input, NodeError},
    raft::GroupError,
    runtime::Runtime,
    wire::{self, Body, DocumentRequest, Listening, RequestError},
};

impl Unary {
    /// Answers a request of `user`. None if nobody had to log in.
    pub(super) async fn document(
        &self,
        request: DocumentRequest,
        connection: &Connection,
        user: Option<CompactString>,
    ) -> Result<Body, RequestError> {
        let by = || ChangedBy::new(self.runtime().clock().now().wall, user.clone(), connection.peer().ip());
        match request {
            DocumentRequest::Query(key) => {
                let ask = |runtime: &Runtime| Ok(runtime.reader().agreed_documents()?.get(&key));
                let document = self.read(ask).await.map_err(|rejection| refused(&rejection))?;
                wire::document(document.as_ref())
            }
            DocumentRequest::Publish { key, text, format, expected } => {
                let document = Box::new(Document::new(key, &format, text, by()));
                self.change(DocumentOperation::Publish { document, expected }).await
            }
            DocumentRequest::Remove(key) => self.change(DocumentOperation::Remove { key, by: by() }).await,
            DocumentRequest::Listen(documents) => self.listen(documents, connection, user.as_deref()).await,
            DocumentRequest::Ignore(documents) => {
                for some in documents.chunks(limits::LISTENED_AT_ONCE) {
                    let documents = some.iter().map(|one| one.key.clone()).collect();
                    self.handle(Input::Ignore { client: connection.id().clone(), documents })?;
                }
                Ok(wire::changed_documents(std::iter::empty()))
            }
        }
    }

    async fn change(&self, operation: DocumentOperation) -> Result<Body, RequestError> {
        let changed = self.group.propose(Proposal::Document(operation)).await;
        changed.map_err(|failure| match failure {
            GroupError::Rejected(rejection) => refused(&rejection),
            GroupError::Unavailable(_) | GroupError::Unknown(_) | GroupError::Busy => {
                RequestError::typed(500, failure.to_string())
            }
        })?;
        Ok(wire::done())
    }

    /// First listens and then compares, so that no change between the two is missed.
    async fn listen(
        &self,
        mut documents: Vec<Listening>,
        connection: &Connection,
        user: Option<&str>,
    ) -> Result<Body, RequestError> {
        if let Some(user) = user {
            documents.retain(|one| self.may_read(user, &one.key, connection));
        }
        for some in documents.chunks(limits::LISTENED_AT_ONCE) {
            let documents = some.iter().map(|one| (one.key.clone(), one.namespace.clone())).collect();
            self.handle(Input::Listen { client: connection.id().clone(), documents })?;
        }
        let known = self.read(|runtime| runtime.reader().agreed_documents()).await;
        let known = known.map_err(|rejection| refused(&rejection))?;
        Ok(wire::changed_documents(documents.iter().filter(|one| known.md5(&one.key) != one.md5)))
    }

    /// A document that the user may not read is left out in silence, because the others must still work. The connection
    /// remembers it, and is closed when the user gets the permission.
    fn may_read(&self, user: &str, key: &DocumentKey, connection: &Connection) -> bool {
        let (operation, target) = (OperationId::GetDocument, Target::Documents(Place::from(key)));
        let allowed = self.door.rules().allows(user, operation, &target);
        if !allowed {
            connection.record_login(&user.into(), Some((operation, target)));
        }
        allowed
    }
}

/// The error when the node refuses a request about documents.
fn refused(rejection: &NodeError) -> RequestError {
    match rejection {
        // Not 300, which means that the document does not exist. SDKs try again after this type of response.
        NodeError::Recovering | NodeError::Late => RequestError::state(503, rejection.to_string()),
        NodeError::Registry(RegistryError::Document(DocumentError::Changed(..))) => {
            RequestError::typed(409, rejection.to_string())
        }
        _ => RequestError::typed(400, rejection.to_string()),
    }
}
