//! Access control: the permission that each operation needs, and the users with their permissions.

mod operation;
mod rules;
mod target;

pub(crate) use operation::Need;
pub use operation::OperationId;
#[cfg(test)]
pub(crate) use operation::Scope;
pub use rules::{AccessRules, Session, Visibility};
pub use target::{AccessTarget, Protected, ResourcePath};
