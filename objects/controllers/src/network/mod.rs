//! The controllers of Services and their addresses.

pub mod endpoints;
