//! The endpoints of the native API whose outputs `roster-schema` cannot name, because they are
//! records of this crate or of the bridges. All others are in [`roster_schema::endpoints`].

use roster_bridge::nacos::check::SourceInventory;
use roster_schema::{AuditParams, Endpoint, MigrationRequest, OriginListParams};

use crate::{audit::AuditReport, origins::OriginList};

/// Shows the registries from which instances are imported.
pub static LIST_ORIGINS: Endpoint<OriginListParams, OriginList> =
    Endpoint::get("/roster/v1/origins");

/// Reads what a migration would copy from Nacos.
pub static CHECK_MIGRATION: Endpoint<MigrationRequest, SourceInventory> =
    Endpoint::post("/roster/v1/migration/check");

/// Reads the audit log of the cluster.
pub static LIST_AUDIT_ENTRIES: Endpoint<AuditParams, AuditReport> =
    Endpoint::get("/roster/v1/access/audit");
