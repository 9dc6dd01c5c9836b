//! Requests about documents.

use crate::{
    api::nacos::grpc::request::Unary,
    auth::Principal,
    cluster::raft::GroupError,
    engine::{
        acl::OperationId,
        node::{Input, NodeError},
    },
    model::{Document, DocumentError, DocumentOperation, Proposal, RegistryError, limits},
    runtime::{Runtime, connection::Connection},
    wire,
    wire::{Body, DocumentRequest, Listening, RequestError},
};

impl Unary {
    /// Answers a request that is authorized.
    pub(crate) async fn document(
        &self,
        request: DocumentRequest,
        connection: &Connection,
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        match request {
            DocumentRequest::Query(key) => {
                let ask = |runtime: &Runtime| Ok(runtime.reader().agreed_documents()?.get(&key));
                let document = self.read(ask).await.map_err(|rejection| refused(&rejection))?;
                wire::document(document.as_ref())
            }
            DocumentRequest::Publish { key, text, format, expected } => {
                let document = Box::new(Document::new(key, &format, text, principal.author()));
                self.change(principal, DocumentOperation::Publish { document, expected }).await
            }
            DocumentRequest::Remove(key) => {
                self.change(principal, DocumentOperation::Remove { key, by: principal.author() }).await
            }
            DocumentRequest::Listen(documents) => self.listen(documents, connection, principal).await,
            DocumentRequest::Ignore(documents) => {
                for some in documents.chunks(limits::LISTENED_AT_ONCE) {
                    let documents = some.iter().map(|one| one.key.clone()).collect();
                    self.handle(Input::Ignore { client: connection.id().clone(), documents })?;
                }
                Ok(wire::changed_documents(std::iter::empty()))
            }
        }
    }

    async fn change(&self, principal: &Principal, operation: DocumentOperation) -> Result<Body, RequestError> {
        let changed = self.propose(principal, Proposal::Document(operation)).await;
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
        principal: &Principal,
    ) -> Result<Body, RequestError> {
        // A document that the user may not read is left out, because the others must still work.
        connection.login().listens = true;
        documents.retain(|one| principal.filter(OperationId::GetDocument, &one.key).is_some());
        for some in documents.chunks(limits::LISTENED_AT_ONCE) {
            let documents = some.iter().map(|one| (one.key.clone(), one.namespace.clone())).collect();
            self.handle(Input::Listen { client: connection.id().clone(), documents })?;
        }
        let known = self.read(|runtime| runtime.reader().agreed_documents()).await;
        let known = known.map_err(|rejection| refused(&rejection))?;
        Ok(wire::changed_documents(documents.iter().filter(|one| known.md5(&one.key) != one.md5)))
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
