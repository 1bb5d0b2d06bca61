//! The controllers of APIServices: `local` registers this server's own group versions, `extensions`
//! follows the extension servers, and `availability` checks each extension server.

mod availability;
pub(crate) mod extensions;
pub(crate) mod local;

use crate::aggregation::priorities::REGISTRATION_GROUP;

/// The groups and names of the two resources whose objects add APIs to a server.
pub(crate) const API_SERVICES: (&str, &str) = (REGISTRATION_GROUP, "apiservices");
pub(crate) const DEFINITIONS: (&str, &str) = ("apiextensions.k8s.io", "customresourcedefinitions");
