//! The names that each file with a `ROUTES` table needs.

pub(super) use roster_engine::acl::OperationId;

pub(super) use super::{
    ApiVersion::{self, V1, V2, V3},
    NacosAnswer, NacosCall, NacosError, NextStep, Operation,
};
pub(super) use crate::http::route::{
    Method::{Any, Delete, Get, Patch, Post, Put},
    Param, Route, param,
};
