//! Tests of store_endpoints.
