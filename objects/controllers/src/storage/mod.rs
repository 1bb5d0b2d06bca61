//! The controllers of volumes and their claims.

pub mod protection;
