//! How error messages refer to the parameters that people fill in.
//!
//! Validation uses the parameter names of Nacos, such as `namespaceId/tenant`, which appear in no
//! form and no command.

use roster_model::{Language, phrase};

/// What people call a parameter. One without a label of its own keeps its name.
pub(super) fn label(language: Language, name: &str) -> String {
    match name {
        "namespaceId/tenant" => phrase!(language, "field-namespace"),
        "namespaceShowName" => phrase!(language, "field-namespace-name"),
        "serviceName" | "service" => phrase!(language, "field-service"),
        "group" => phrase!(language, "field-group"),
        "dataId" => phrase!(language, "field-config"),
        "cluster" | "clusters" => phrase!(language, "field-cluster"),
        "ip" => phrase!(language, "field-ip"),
        "Metadata" => phrase!(language, "field-metadata"),
        "grayIps" => phrase!(language, "field-gray-addresses"),
        "description" => phrase!(language, "field-description"),
        "reason" => phrase!(language, "field-reason"),
        _ => phrase!(language, "field-other", name),
    }
}

/// Which characters a parameter may have, as the rest of a sentence that begins with its label.
pub(super) fn character_rule(language: Language, name: &str) -> String {
    match name {
        "namespaceId/tenant" => phrase!(language, "rule-namespace"),
        "namespaceShowName" => phrase!(language, "rule-namespace-name"),
        "serviceName" => phrase!(language, "rule-service"),
        "group" | "dataId" => phrase!(language, "rule-group"),
        "cluster" => phrase!(language, "rule-cluster"),
        "ip" => phrase!(language, "rule-ip"),
        "reason" => phrase!(language, "rule-one-line"),
        _ => phrase!(language, "rule-other"),
    }
}
