//! Backups of a running node, and the commands that restore or recover a stopped one.

pub(super) mod backup;
pub(super) mod offline;
