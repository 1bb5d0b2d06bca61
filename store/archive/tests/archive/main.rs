//! Tests the archive with a model of a store, a bucket in memory and a clock that the tests move.

mod clocks;
mod costs;
mod damage;
mod faults;
mod format1;
mod late_head;
mod model;
mod set_back;
mod timelines;
mod upkeep;
